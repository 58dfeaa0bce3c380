# The environment for development and CI. make test-all and make ci install their remaining packages themselves.
FROM rust:1.100-slim-bookworm AS rust
FROM node:26-bookworm-slim AS node
FROM maven:3.10-eclipse-temurin-25 AS java
FROM golang:1.27.5-bookworm AS go

# Debian 12 has the clang and libbpf that generate the committed eBPF objects and the sidecar module.
FROM python:3.15-bookworm
COPY --from=go /usr/local/go /usr/local/go
COPY --from=rust /usr/local/cargo /usr/local/cargo
COPY --from=rust /usr/local/rustup /usr/local/rustup
COPY --from=node /usr/local /opt/node
COPY --from=java /opt/java/openjdk /opt/java
COPY --from=java /usr/share/maven /opt/maven
ENV CARGO_HOME=/usr/local/cargo RUSTUP_HOME=/usr/local/rustup JAVA_HOME=/opt/java GOTOOLCHAIN=local
ENV PATH=/usr/local/go/bin:/usr/local/cargo/bin:/opt/node/bin:/opt/java/bin:/opt/maven/bin:$PATH
RUN apt-get update && apt-get install -y --no-install-recommends iproute2 python3
# The mounted checkout belongs to the host's user.
RUN git config --system safe.directory /src
ENV GOMODCACHE=/root/.cache/go-mod
WORKDIR /src

# make image ARCHS=host builds the same image without Docker. The binary is reproducible for the same sources, VERSION
# and Go version. So is the image, when built by BuildKit with the timestamps that make image-docker sets.
ARG BUILDER=golang:1.27.5
FROM ${BUILDER} AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=unknown
RUN GOTOOLCHAIN=local make build notices VERSION=${VERSION} && \
    mkdir -p /image/licenses && cp bin/fingerpost /image && cp LICENSE bin/THIRD_PARTY_NOTICES /image/licenses && \
    chmod -R u=rwX,go=rX /image && touch -d @0 /image/* /image/licenses/*

# Runs as root to create directories under /run on the node. The identity, observe and redirect components of the
# manifests add the capabilities that they need.
FROM scratch
ARG VERSION=unknown
LABEL org.opencontainers.image.title=fingerpost org.opencontainers.image.version=${VERSION}
ENV PATH=/
COPY --from=build /image /
ENTRYPOINT ["/fingerpost"]
CMD ["agent"]

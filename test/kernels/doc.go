// Package kernels runs tests on Debian's kernels, in QEMU guests without a network device. The tests have the build
// tag "kernels":
//
//	make verify-bpf    loads every eBPF program on each kernel
//	make test-kernels  runs the tests of bpf/, sidecar priority and test/e2e/platforms on each supported kernel
//
// QEMU emulates the CPU, so neither KVM nor root is required. A guest's root file system is an initramfs with
// BusyBox, the kernel's network modules, the test binaries and the host's programs that the tests run.
package kernels

// Command bpf compiles the BPF program of a Go package, and generates the Go code that loads it. It runs bpf2go with
// the version of clang that reproduces the committed files, and with the UAPI headers of this machine.
//
//	go run . DIR IDENT FILE.c [flags of bpf2go]
//
// DIR is the directory of the package and of FILE.c. The generated names begin with IDENT. go generate runs this
// command, and sets the name of the package in the environment.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// major is the required clang version. Other versions generate different code, which has not been tested against the
// verifiers of the supported kernels.
const major = "22"

func main() {
	if len(os.Args) < 4 {
		fmt.Fprintln(os.Stderr, "usage: bpf DIR IDENT FILE.c [flags of bpf2go]")
		os.Exit(2)
	}
	if err := generate(os.Args[1], os.Args[2], os.Args[3], os.Args[4:]); err != nil {
		fmt.Fprintln(os.Stderr, "bpf:", err)
		os.Exit(1)
	}
}

func generate(dir, ident, file string, flags []string) error {
	clang, err := findLLVM("clang", "--version")
	if err != nil {
		return err
	}
	strip, err := findLLVM("llvm-strip", "--version")
	if err != nil {
		return err
	}
	args := []string{"tool", "bpf2go", "-cc", clang, "-strip", strip, "-target", "bpfel", "-output-dir", dir}
	args = append(append(args, flags...), ident, filepath.Join(dir, file), "--", "-std=gnu23", "-O2", "-Wall", "-Werror")
	// Debian keeps <asm/types.h> below the machine's triplet.
	if includes, _ := filepath.Glob("/usr/include/*-linux-gnu/asm"); len(includes) > 0 {
		args = append(args, "-idirafter", filepath.Dir(includes[0]))
	}
	cmd := exec.Command("go", args...)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	return cmd.Run()
}

// findLLVM returns the path of an LLVM tool of version major. The tool's name may have a version suffix.
func findLLVM(name, flag string) (string, error) {
	var seen []string
	for _, n := range []string{name + "-" + major, name} {
		path, err := exec.LookPath(n)
		if err != nil {
			continue
		}
		out, err := exec.Command(path, flag).Output()
		if err != nil {
			return "", fmt.Errorf("%s: %w", path, err)
		}
		if strings.Contains(string(out), "version "+major+".") {
			return path, nil
		}
		seen = append(seen, path)
	}
	if seen != nil {
		return "", fmt.Errorf("%s is not version %s; install Debian's clang-%s and llvm-%s", strings.Join(seen, ", "), major, major, major)
	}
	return "", errors.New(name + " not found; install Debian's clang, llvm and libbpf-dev")
}

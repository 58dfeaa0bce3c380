// Idle runs a command on the CPU time that no other process wants, and exits with 1 if the command fails.
//
//	go run ./test/runtests/idle COMMAND [ARGUMENT...]
//
// Without permission to create a cgroup, it only raises the command's niceness.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"

	"github.com/fingerpost/fingerpost/internal/testing/testcgroup"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "idle:", err)
		os.Exit(1)
	}
}

func run(command []string) error {
	if len(command) == 0 {
		return errors.New("missing command")
	}
	// Ctrl-C also reaches the command, after whose end the group must be removed.
	signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	group, err := testcgroup.New(testcgroup.Idle)
	if err != nil {
		return err
	}
	cmd := exec.Command("nice", append([]string{"-n", "19"}, group.Wrap(command...)...)...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	return errors.Join(cmd.Run(), group.Remove())
}

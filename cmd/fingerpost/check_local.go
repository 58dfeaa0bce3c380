package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// localAgent is the agent that may run on this machine.
type localAgent struct {
	socket      string
	isNamed     bool // by --admin-socket
	isRequested bool // by --local
}

// check adds the agent's findings to r, which must already have those of the cluster.
func (a localAgent) check(ctx context.Context, r *preflight.Report) error {
	about := diagnosis.AgentNotReady.Check
	client := agentclient.Node(a.socket, r.AgentTimeout)
	status, err := client.Do(ctx, adminapi.Status, nil)
	switch {
	case err == nil:
		if err := preflight.LocalAgent(r, status); err != nil {
			return fmt.Errorf("invalid status from the agent at %s: %w", a.socket, err)
		}
		if r.Cluster == "" {
			preflight.Calls(ctx, r, client)
		}
	case !a.isExpected(r.Cluster != ""):
	case errors.Is(err, fs.ErrPermission):
		r.Findings = append(r.Findings, preflight.Finding{About: about, State: preflight.Unknown, Found: cli.OneLine(err)})
	default:
		r.AddProblem(about, diagnosis.AgentUnreachable.Raise("%s", cli.OneLine(err)).
			Advising("read the agent's log, and restart the agent"))
	}
	return nil
}

// isExpected reports whether an agent should respond. None should on a workstation, or before installation.
func (a localAgent) isExpected(hasCluster bool) bool {
	socket := agent.OwnAdminSocket(a.socket)
	switch {
	case hasCluster: // whose own agents have been checked
		return a.isNamed && mayExist(socket)
	case a.isNamed:
		return true
	case a.isRequested: // an agent that stops removes its socket, but not the directory
		return mayExist(filepath.Dir(socket))
	}
	return mayExist(socket)
}

func mayExist(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

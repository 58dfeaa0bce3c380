//go:build integration

package publish_test

import (
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// served is a publisher and ADS server for a directory, without the rest of the agent.
type served struct {
	directory  *nodecache.Directory
	publisher  *publish.Publisher
	server     *ads.Server
	serverLog  testbed.Output
	socket     string
	egressPort uint16
	stop       func()
}

// serve publishes a directory on a socket until the test ends.
func serve(t *testing.T) *served {
	t.Helper()
	s := serveManually(t)
	synced, published := make(chan struct{}), make(chan struct{})
	close(synced)
	go func() { s.publisher.Run(t.Context(), synced); close(published) }()
	t.Cleanup(func() { <-published })
	return s
}

// serveManually is like serve, but the test calls PublishChanges.
func serveManually(t *testing.T, edits ...func(*publish.Options)) *served {
	t.Helper()
	return serveWith(t, resources.Options{}, edits...)
}

// serveWith is like serveManually, with options for the compiler.
func serveWith(t *testing.T, compiler resources.Options, edits ...func(*publish.Options)) *served {
	t.Helper()
	s := &served{
		directory:  nodecache.New(nodecache.Options{}),
		socket:     filepath.Join(t.TempDir(), "ads.sock"),
		egressPort: uint16(rig.FreePort(t)),
	}
	log := slog.New(slog.DiscardHandler)
	s.server = ads.New(ads.Options{
		View:   func(c ads.ClientInfo) (ads.View, error) { return s.publisher.View(c) },
		Logger: slog.New(slog.NewTextHandler(&s.serverLog, nil)),
	})
	options := publish.Options{
		Directory: s.directory, Store: kube.NewStore(s.directory, log), Server: s.server, Scheduler: schedule.New(schedule.Options{}),
		Dependencies: learn.New(nil, time.Now()), UnknownSocket: s.socket + ".unknown", Logger: log, Metrics: prometheus.NewRegistry(),
	}
	for _, edit := range edits {
		edit(&options)
	}
	var err error
	compiler.EgressPort, compiler.Here = s.egressPort, "n0"
	s.publisher, err = publish.New(options, compiler)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", s.socket)
	if err != nil {
		t.Fatal(err)
	}
	s.server.SetReady()
	g := ads.NewGRPCServer(s.server)
	s.stop = g.Stop
	done := make(chan struct{})
	go func() { _ = g.Serve(l); close(done) }()
	t.Cleanup(func() { g.Stop(); <-done })
	return s
}

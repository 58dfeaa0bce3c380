package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/fingerpost/fingerpost/tools"
)

// serverPackages are the Debian packages of [tools.Servers], besides PostgreSQL's, whose names contain the version.
// After changing them, increase the tool's version.
var serverPackages = []string{"curl", "docker-registry", "etcd-client", "nginx", "redis-server", "redis-tools"}

var postgreSQLPackage = regexp.MustCompile(`\bpostgresql(-client)?-\d+\b`)

// fetchServers unpacks Debian's packages, and those of their dependencies that the system lacks. Installing them would
// start system services. APT gets its own package lists, so that root is not required.
func fetchServers(ctx context.Context, _ tools.Tool, dst string) error {
	state, err := os.MkdirTemp("", "fingerpost-apt-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(state) }()
	for _, dir := range []string{"lists/partial", "archives/partial"} {
		if err := os.MkdirAll(filepath.Join(state, dir), 0o755); err != nil {
			return err
		}
	}
	private := func(args ...string) []string {
		return append([]string{
			"-o", "Dir::State::Lists=" + filepath.Join(state, "lists"), "-o", "Dir::Cache=" + state,
			"-o", "Debug::NoLocking=1",
		}, args...)
	}
	if err := command(ctx, ".", nil, "apt-get", private("update", "--error-on=any")...); err != nil {
		return err
	}
	depends, err := output(ctx, "apt-cache", private("depends", "--important", "postgresql", "postgresql-client")...)
	if err != nil {
		return fmt.Errorf("apt-cache: %w", err)
	}
	postgreSQL := postgreSQLPackage.FindAllString(depends, -1)
	if len(postgreSQL) == 0 {
		return errors.New("APT has no PostgreSQL package")
	}
	download := private("install", "--yes", "--download-only", "--reinstall", "--no-install-recommends")
	if err := command(ctx, ".", nil, "apt-get", slices.Concat(download, serverPackages, postgreSQL)...); err != nil {
		return err
	}
	archives, err := filepath.Glob(filepath.Join(state, "archives", "*.deb"))
	if err != nil {
		return err
	}
	return replaceDir(dst, func(dir string) error {
		for _, archive := range archives {
			if err := command(ctx, ".", nil, "dpkg-deb", "--extract", archive, dir); err != nil {
				return err
			}
		}
		return nil
	})
}

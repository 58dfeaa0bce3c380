package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestListedPackagesExist(t *testing.T) {
	for _, pattern := range withoutRace {
		if _, err := os.Stat(filepath.Join("..", "..", strings.TrimSuffix(pattern, "/..."))); err != nil {
			t.Error(err)
		}
	}
}

package tlsstatus

import (
	"strings"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations/unmatched"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// CallerCheck compares the callers in rate limits with the current pods. It caches the pods, so it serves one query.
type CallerCheck struct {
	store    *kube.Store
	accounts map[[2]string]*unmatched.Accounts // by the namespaces of the server and the caller
}

// NewCallerCheck returns a check against the pods in the store.
func NewCallerCheck(store *kube.Store) *CallerCheck {
	return &CallerCheck{store: store, accounts: map[[2]string]*unmatched.Accounts{}}
}

// Unmatched returns a message if no pod has the caller of a limit in the namespace home. The message reveals service
// accounts only of home and of the caller's namespace.
func (c *CallerCheck) Unmatched(home string, l nodecache.RateLimit) []string {
	namespace, _, isNamed := strings.Cut(l.Caller, "/")
	if !isNamed {
		return nil
	}
	key := [2]string{home, namespace}
	if c.accounts[key] == nil {
		c.accounts[key] = unmatched.NewAccounts(unmatched.Pods)
		for _, ns := range key {
			for _, r := range c.store.InNamespace(ns) {
				if r.ServiceAccount != "" {
					c.accounts[key].Add(ns, r.ServiceAccount, format.Manager(r.Common).Name)
				}
			}
		}
	}
	return c.accounts[key].Callers(home, l)
}

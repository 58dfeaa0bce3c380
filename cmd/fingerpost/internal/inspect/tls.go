package inspect

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

type tlsRow = row[mtls.PodStatus]

var tlsList = &list[mtls.PodStatus]{
	endpoint: adminapi.TLS, noun: "pod with TLS",
	short: "List the pods with TLS, their certificates, and what strict mode would refuse",
	long: `NAME is that of a pod or of its workload. CERTIFICATE is how long the certificate is still valid.

PLAINTEXT IN counts the callers and ports that have reached the pod without TLS, PLAINTEXT OUT the
workloads without TLS that it has called. Strict mode refuses both. They are named below the table,
with everything that is wrong. OPEN PORTS are those of the annotation fingerpost.dev/plaintext-ports.`,
	key: func(s *mtls.PodStatus) (string, []string) {
		namespace, name, _ := strings.Cut(s.Pod, "/")
		return namespace, []string{name}
	},
	podOf:       func(s *mtls.PodStatus) string { return s.Pod },
	explainNone: "none of its pods has TLS; they need a sidecar, the label " + mtls.Label + "=" + mtls.Permissive + " on the namespace or workload, and a restart after that",
	columns: []cli.Column[tlsRow]{
		{Head: "POD", Kind: cli.Name, Text: func(r *tlsRow) string { return r.names[0] }},
		{Head: "NODE", Kind: cli.WideIfAny, Text: func(r *tlsRow) string { return r.Agent }},
		{Head: "MODE", Text: func(r *tlsRow) string { return r.Value.Mode }},
		{Head: "CERTIFICATE", Kind: cli.Age, Text: func(r *tlsRow) string { return describeExpiry(r.Value.Expires) }},
		{Head: "PLAINTEXT IN", Text: func(r *tlsRow) string { return fmt.Sprint(len(r.Value.PlaintextFrom)) }},
		{Head: "PLAINTEXT OUT", Text: func(r *tlsRow) string { return fmt.Sprint(len(r.Value.PlaintextTo)) }},
		{Head: "OPEN PORTS", Kind: cli.IfAny, Text: func(r *tlsRow) string {
			return strings.ReplaceAll(strings.Trim(fmt.Sprint(r.Value.PlaintextPorts), "[]"), " ", ",")
		}},
	},
	notes: describeTLS,
}

func init() { register(newTLS) }

func newTLS(env *cli.Env) *cobra.Command {
	status := tlsList.command(env)
	status.Use = "status [NAME...]"
	cmd := &cobra.Command{
		Use: "tls", Short: "Show mutual TLS between pods", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return cli.UsageError("say what to show: tls status") },
	}
	cmd.AddCommand(status)
	return cmd
}

func describeExpiry(expires time.Time) string {
	switch left := time.Until(expires); {
	case expires.IsZero():
		return "none"
	case left <= 0:
		return "expired"
	case left < time.Hour:
		return left.Truncate(time.Second).String()
	default:
		return strings.TrimSuffix(left.Truncate(time.Minute).String(), "0s")
	}
}

var handshakeReasons = map[string]string{
	"no_certificate": "the caller has sent no certificate",
	"untrusted":      "the other side's certificate has expired, or is of another CA",
	"wrong_name":     "the other side's certificate is not that of the expected pod",
	"protocol":       "the other side has refused this pod's certificate, or speaks no TLS 1.3",
}

// describeTLS returns a line for each problem and for each use of plaintext.
func describeTLS(rows []tlsRow) (lines []string) {
	for i := range rows {
		s := &rows[i].Value
		for _, problem := range s.Problems {
			lines = append(lines, s.Pod+": "+problem)
		}
		for _, h := range s.FailedHandshakes {
			lines = append(lines, fmt.Sprintf("%s: %s failed: %s", s.Pod, format.Plural(int(h.Count), h.Direction+" handshake"), cmp.Or(handshakeReasons[h.Reason], h.Reason)))
		}
		refuses := "strict mode would refuse"
		if s.Mode == mtls.Strict {
			refuses = "strict mode refuses"
		}
		for _, p := range s.PlaintextFrom {
			lines = append(lines, fmt.Sprintf("%s: %s %s at port %d, last seen %s", s.Pod, refuses, p.Caller, p.Port, format.Age(p.Last)))
		}
		for _, callee := range s.PlaintextTo {
			lines = append(lines, fmt.Sprintf("%s: %s its calls to %s, which has no TLS", s.Pod, refuses, callee))
		}
	}
	if len(lines) == 0 && slices.ContainsFunc(rows, func(r tlsRow) bool { return r.Value.Mode == mtls.Permissive }) {
		return []string{"strict mode would refuse nothing that was seen"}
	}
	return lines
}

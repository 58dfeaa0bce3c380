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
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

type tlsRow = row[mtls.PodStatus]

var tlsList = &list[mtls.PodStatus]{
	endpoint: adminapi.TLS, noun: "pod with mTLS",
	short: "List pods with mTLS, their certificates and their plaintext traffic",
	long: `NAME is a pod or a workload.

  CERTIFICATE    time until the certificate expires
  PLAINTEXT IN   callers and ports that reached the pod without mTLS
  PLAINTEXT OUT  workloads that the pod reached without mTLS, on any TCP port
  TUNNEL PORTS   ports on which any TCP protocol is tunneled over mTLS
  OPEN PORTS     ports in the fingerpost.dev/plaintext-ports annotation
  IDENTITY       ports in the fingerpost.dev/identity-ports annotation, and
                 whether x-forwarded-client-cert is guaranteed on them

Strict mode rejects inbound plaintext, and outbound plaintext to gRPC ports. Notes
below the table list the traffic and any problems. If a node cannot record all of
a pod's plaintext, the counts are "unknown" or end with "+".

--check prints a verdict instead: the workloads to restart and the callers that
strict mode would reject, each with a fix. The exit code is 1 until that list is
empty and every agent has responded.`,
	example: `  # Check whether a namespace is ready for strict mode
  fingerpost tls status --check -n shop`,
	key: func(s *mtls.PodStatus) (string, []string) {
		namespace, name, _ := strings.Cut(s.Pod, "/")
		return namespace, []string{name}
	},
	podOf:   func(s *mtls.PodStatus) string { return s.Pod },
	compare: func(a, b tlsRow) int { return cmp.Compare(a.Value.Pod, b.Value.Pod) },
	emptyHint: "a pod has mTLS if it was created with a sidecar while its namespace or workload had the label " +
		mtls.Label + "=" + mtls.Permissive + " or " + mtls.Strict,
	columns: []cli.Column[tlsRow]{
		{Head: "POD", Kind: cli.Name, Text: func(r *tlsRow) string { return r.names[0] }},
		{Head: "NODE", Kind: cli.WideIfAny, Text: func(r *tlsRow) string { return r.Agent }},
		{Head: "MODE", Text: func(r *tlsRow) string { return describeMode(&r.Value) }},
		{Head: "CERTIFICATE", Kind: cli.Age, Text: func(r *tlsRow) string { return describeExpiry(r.Value.Expires) }},
		{Head: "PLAINTEXT IN", Text: func(r *tlsRow) string { return formatCount(r, len(r.Value.PlaintextFrom)) }},
		{Head: "PLAINTEXT OUT", Text: func(r *tlsRow) string { return formatCount(r, len(r.Value.PlaintextTo)) }},
		{Head: "TUNNEL PORTS", Kind: cli.IfAny, Text: func(r *tlsRow) string { return joinPorts(r.Value.TunnelPorts) }},
		{Head: "OPEN PORTS", Kind: cli.IfAny, Text: func(r *tlsRow) string { return joinPorts(r.Value.PlaintextPorts) }},
		{Head: "IDENTITY", Kind: cli.IfAny, Text: func(r *tlsRow) string { return describeIdentityPorts(r.Value.IdentityPorts) }},
	},
	notes:    describeTLS,
	conclude: concludeTLS,
}

func newTLS(env *cli.Env) *cobra.Command {
	run := &tlsRun{}
	status := tlsList.commandFor(&run.listRun, env)
	status.Use = "status [NAME...]"
	status.RunE = run.run
	status.Flags().BoolVar(&run.check, "check", false, "list the steps that strict mode needs, and exit with code 1 if there are any")
	cmd := &cobra.Command{
		Use:     "tls",
		Short:   "Show mTLS status",
		Example: "  fingerpost tls status -n shop",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return cli.UsageError("missing subcommand: use tls status") },
	}
	cmd.AddCommand(status)
	return cmd
}

// formatCount formats the number of a pod's plaintext peers, which may be a lower bound.
func formatCount(r *tlsRow, n int) string {
	switch {
	case r.Value.PlaintextComplete:
		return fmt.Sprint(n)
	case n == 0:
		return "unknown"
	}
	return fmt.Sprint(n, "+")
}

func describeMode(s *mtls.PodStatus) string {
	switch {
	case s.Protected && s.Unenforced:
		return s.Mode + " (policy not enforced)"
	case s.Protected:
		return s.Mode + " (strict inbound)"
	case s.Unenforced:
		return s.Mode + " (not enforced)"
	}
	return s.Mode
}

func describeIdentityPorts(ports []mtls.IdentityPort) string {
	byGuarantee := map[bool][]uint16{}
	for _, p := range ports {
		byGuarantee[p.Guaranteed] = append(byGuarantee[p.Guaranteed], p.Port)
	}
	var parts []string
	if ports := byGuarantee[false]; ports != nil { // first, because the table may cut the column
		parts = append(parts, "NOT guaranteed: "+joinPorts(ports))
	}
	if ports := byGuarantee[true]; ports != nil {
		parts = append(parts, "guaranteed: "+joinPorts(ports))
	}
	return strings.Join(parts, "; ")
}

func joinPorts(ports []uint16) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(ports), "[]"), " ", ",")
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
	"no_certificate": "the caller sent no certificate",
	"untrusted":      "the peer's certificate has expired or is from another CA",
	"wrong_name":     "the peer's certificate does not match the expected pod",
	"protocol":       "the peer rejected this pod's certificate or does not support TLS 1.3",
}

// describeTLS returns one line per problem and per plaintext caller or callee.
func describeTLS(rows []tlsRow) (lines []string) {
	for i := range rows {
		s := &rows[i].Value
		for _, problem := range s.Problems {
			lines = append(lines, s.Pod+": "+problem)
		}
		for _, h := range s.FailedHandshakes {
			lines = append(lines, fmt.Sprintf("%s: %s failed: %s", s.Pod, format.Plural(int(h.Count), h.Direction+" handshake"), cmp.Or(handshakeReasons[h.Reason], h.Reason)))
		}
		rejects := "strict mode would reject"
		if s.Mode == mtls.Strict && !s.Unenforced {
			rejects = "strict mode rejects"
		}
		rejectsInbound := rejects
		if s.Protected && !s.Unenforced {
			rejectsInbound = "its enforced AuthorizationPolicy rejects"
		}
		for _, p := range s.PlaintextFrom {
			line := fmt.Sprintf("%s: %s %s on port %d, last seen %s", s.Pod, rejectsInbound, p.Caller, p.Port, format.Age(p.Last))
			if p.Cause != "" {
				line += ": " + p.Cause + "; " + p.Fix
			}
			lines = append(lines, line)
		}
		described := map[string]bool{}
		for _, c := range s.PlaintextConnections {
			described[c.Callee] = true
			lines = append(lines, fmt.Sprintf("%s: it reaches %s on port %d without mTLS, last seen %s: %s; %s",
				s.Pod, c.Callee, c.Port, format.Age(c.Last), c.Cause, c.Fix))
		}
		for _, callee := range s.PlaintextTo {
			if !described[callee] {
				lines = append(lines, fmt.Sprintf("%s: %s its calls to %s, which does not use mTLS", s.Pod, rejects, callee))
			}
		}
	}
	return lines
}

// concludeTLS returns the lines about all pods together.
func concludeTLS(rows []tlsRow, isPartial bool) (lines []string) {
	isUnknown := func(r tlsRow) bool { return !r.Value.PlaintextComplete && r.Value.Mode != mtls.Disabled }
	isPermissive := func(r tlsRow) bool { return r.Value.Mode == mtls.Permissive }
	switch {
	case isPartial:
		lines = append(lines, "INCOMPLETE: some agents did not respond, so their pods and plaintext traffic are missing")
	case slices.ContainsFunc(rows, isUnknown):
		lines = append(lines, "INCOMPLETE: some pods may have more plaintext traffic; resolve their problems")
	case slices.ContainsFunc(rows, func(r tlsRow) bool { return len(r.Value.Steps) > 0 }):
		lines = append(lines, "use --check to list the steps that strict mode needs")
	case len(describeTLS(rows)) == 0 && slices.ContainsFunc(rows, isPermissive):
		lines = append(lines, "strict mode would not reject any observed traffic")
	}
	if slices.ContainsFunc(rows, func(r tlsRow) bool { return r.Value.AcceptsTunnels && len(r.Value.PlaintextPorts) > 0 }) {
		lines = append(lines, "OPEN PORTS are never tunneled; a declared port needs to be open only for callers without mTLS")
	}
	return lines
}

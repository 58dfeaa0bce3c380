package connectivity

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
)

func TestEveryPathIsEitherCalledOrReportedAsSkipped(t *testing.T) {
	for _, tc := range []struct {
		name                  string
		redirects, controller bool
		secondNode            string
		skipped               []string
	}{
		{"everything", true, true, "n2", nil},
		{"no redirection", false, true, "n2", []string{pathRedirected}},
		{"one node", true, true, "n1", []string{pathOtherNode}},
		{"no controller", true, false, "n2", []string{pathGRPCByTLS, pathRestricted}},
	} {
		run := &test{Options: Options{Namespace: "test"}, redirects: tc.redirects, controller: tc.controller}
		clients, rows := run.clients([]*corev1.Pod{{Spec: corev1.PodSpec{NodeName: "n1"}}, {Spec: corev1.PodSpec{NodeName: tc.secondNode}}})
		var skipped []string
		for _, row := range rows {
			skipped = append(skipped, row.Path)
		}
		all := slices.Clone(skipped)
		for _, c := range clients {
			for _, call := range c.calls {
				all = append(all, call.Path)
			}
		}
		slices.Sort(all)
		if !slices.Equal(skipped, tc.skipped) || !slices.Equal(all, slices.Sorted(slices.Values(paths))) || HasFailed(rows) {
			t.Errorf("%s: skipped %q of %q", tc.name, skipped, all)
		}
	}
}

func TestCallFailsUnlessItTakesTheExpectedPath(t *testing.T) {
	server, err := demo.StartSample("server-1", "127.0.0.1:0", []string{Service})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Stop()
	for _, tc := range []struct {
		name        string
		call        Call
		want        State
		pastSidecar bool
	}{
		{name: "any pod", want: OK},
		{name: "the expected pod", call: Call{By: "server-1"}, want: OK},
		{name: "another pod", call: Call{By: "server-2"}, want: Failed},
		{name: "not redirected", call: Call{ToSidecar: true}, want: Failed, pastSidecar: true},
	} {
		tc.call.Target = "passthrough:///" + server.Addr()
		result := tc.call.try(t.Context())
		row := new(test).rowOf(client{}, result, "n1")
		if result.By != "server-1" || result.PastSidecar != tc.pastSidecar || row.State != tc.want || (row.Next != "") != (tc.want == Failed) {
			t.Errorf("%s: result %+v, row %+v", tc.name, result, row)
		}
	}
}

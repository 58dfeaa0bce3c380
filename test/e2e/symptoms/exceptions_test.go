//go:build integration

package symptoms_test

// exception is a trial in which a view cannot meet the rule. want is how it falls short.
type exception struct {
	fault   string
	paths   []path
	want    error
	because string
}

var exceptions = []exception{
	{
		fault: "target_name", paths: []path{sidecar}, want: errIsOK,
		because: "DNS does not know the name, so the client opens no connection",
	},
	{
		fault: "client_response_limit", paths: withSidecar, want: errIsOK,
		because: "the client discards a response that has arrived with the status OK",
	},
	{
		fault: "server_returns_internal", paths: []path{proxyless}, want: errNoCause,
		because: "load reports have no statuses",
	},
	{
		fault: "server_of_another_service", paths: []path{proxyless}, want: errNoCause,
		because: "load reports have no methods",
	},
	{
		fault: "server_with_tls", paths: []path{detected}, want: errNoCause,
		because: "discovery does not query an unmarked port, and the sidecar sees only a closed connection",
	},
	{
		fault: "client_keeps_watching", paths: []path{proxyless}, want: errHasNote,
		because: "load reports cannot tell a watch from a call to a server that has always hung",
	},
	{
		fault: "route_canary_backend", paths: []path{proxyless}, want: errOnlyInCheck,
		because: "a proxyless client does not report the calls that reach no endpoint",
	},
}

package clustername

// The clusters that connect to the original destination of a redirected connection. Their kind is [Other].
const (
	Original     = "original" // for plain HTTP and TCP
	OriginalGRPC = "original-grpc"
)

// IsOriginal reports whether a cluster is [Original] or [OriginalGRPC].
func IsOriginal(name string) bool { return name == Original || name == OriginalGRPC }

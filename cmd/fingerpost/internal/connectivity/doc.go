// Package connectivity tests on a cluster whether calls work. It is the command fingerpost test.
//
//	Run ── creates ──▶ namespaces, a Service, two server pods, a client pod for each kind of client
//	                   the client pods call the servers on every path, and leave the results as termination message
//	Run ◀── reads ──── results
//	Run ── deletes ──▶ the namespaces
//
// All pods run this program (Serve and Client), so that no other image is needed. They get their sidecars by
// the label of injection, as the pods of users do.
package connectivity

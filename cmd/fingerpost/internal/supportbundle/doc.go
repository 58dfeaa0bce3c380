// Package supportbundle collects the state and the logs of a cluster's agents and controller in one archive. It is
// the command fingerpost support-bundle.
//
// Objects of the API server are read into types that have only the fields which are wanted (objects.go), so that no
// other field can get into the archive. Every text then goes through redact, which replaces what looks like a key
// or a token.
package supportbundle

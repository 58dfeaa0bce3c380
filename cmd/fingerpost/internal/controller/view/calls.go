package view

import (
	"encoding/json"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// callsPaths are the paths of the agents' admin API that the resource calls answers for, by the name of its objects.
var callsPaths = map[string]string{"now": "/calls", "recent": "/calls/recent", "history": "/calls/history", "unused": "/calls/unused", "inbound": "/calls/inbound"}

// callsObject has an answer about calls, which may be a list, as a Kubernetes object.
type callsObject struct {
	metav1.TypeMeta
	Metadata metav1.ObjectMeta `json:"metadata"`
	Answer   json.RawMessage   `json:"answer"`
}

// callsName returns the name of the object that has the answer to a path; empty if there is none.
func callsName(path string) string {
	for name, p := range callsPaths {
		if p == path {
			return name
		}
	}
	return ""
}

// refuseCallsList answers kubectl get calls.
func refuseCallsList(*http.Request) (any, error) {
	return nil, badRequest("say fingerpost calls, top or tap, or kubectl get calls NAME -o yaml with the name now, recent, inbound, history or unused")
}

// calls answers as /calls of the agents' admin API and the paths below it. Who may list the pods of all namespaces gets
// the whole answer, others nothing of other namespaces.
func (s *server) calls(r *http.Request) (any, error) {
	namespace, name := r.PathValue("namespace"), r.PathValue("name")
	path, ok := callsPaths[name]
	if !ok {
		return nil, notFound("calls %q not found: say now, recent, inbound, history or unused", name)
	}
	if err := s.authorize(r, namespace); err != nil {
		return nil, err
	}
	o := callsObject{TypeMeta: metav1.TypeMeta{APIVersion: groupVersion, Kind: "Calls"}, Metadata: metav1.ObjectMeta{Namespace: namespace, Name: name}}
	if namespace != "" && s.authorize(r, "") == nil {
		namespace = ""
	}
	var err error
	o.Answer, err = s.ask(r.Context(), namespace, path, r.URL.Query())
	return o, err
}

package adminapi

import "net/url"

// UnreadyParam is the parameter that makes [Owners] include the pods that receive no calls. Older agents ignore it.
const UnreadyParam = "unready"

// WithUnready returns the query to [Owners] for looking up the workload of a pod, or the pods of a workload.
func WithUnready() url.Values { return url.Values{UnreadyParam: {"true"}} }

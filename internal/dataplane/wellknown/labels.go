package wellknown

// InjectLabel enables injection for a namespace, workload or pod.
const InjectLabel = "fingerpost.dev/inject"

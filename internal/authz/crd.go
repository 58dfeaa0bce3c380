package authz

const (
	// CRDName is the name of the CustomResourceDefinition.
	CRDName = Resource + "." + Group

	// CRDsPath and PoliciesPath are the API paths of all CRDs and all policies.
	CRDsPath     = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	PoliciesPath = "/apis/" + APIVersion + "/" + Resource
)

package uninstall

import (
	"context"
	"slices"

	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
)

// permission is an RBAC permission.
type permission struct {
	Verb, Group, Resource string
	Namespace             string // empty for all namespaces
}

func (r permission) String() string {
	text := r.Verb + " " + (&kind{group: r.Group, resource: r.Resource}).String()
	if r.Namespace != "" {
		text += " in " + r.Namespace
	}
	return text
}

// findMissingPermissions appends to lacking the permissions that the user needs to remove the objects but does not
// have.
func (u *uninstaller) findMissingPermissions(ctx context.Context, installed []object, lacking []string) ([]string, error) {
	if ok, err := u.isAllowed(ctx, permission{Verb: "*", Group: "*", Resource: "*"}); ok || err != nil {
		return lacking, err
	}
	var needed []permission
	need := func(verb, namespace string, k *kind) {
		needed = append(needed, permission{Verb: verb, Namespace: namespace, Group: k.group, Resource: k.resource})
	}
	for _, o := range installed {
		need("delete", o.Metadata.Namespace, o.kind)
		if o.Metadata.Name == authz.CRDName {
			needed = append(needed, permission{Verb: "list", Group: authz.Group, Resource: authz.Resource})
		}
	}
	need("patch", u.Namespace, &configMapKind)
	need("delete", u.Namespace, &configMapKind)
	if !u.SkipNodes {
		need("list", "", &nodeKind)
		need("create", u.Namespace, &podKind)
		need("delete", u.Namespace, &podKind)
	}
	checked := map[permission]bool{}
	for _, r := range needed {
		if checked[r] {
			continue
		}
		checked[r] = true
		ok, err := u.isAllowed(ctx, r)
		if err != nil {
			return nil, err
		}
		if !ok && !slices.Contains(lacking, r.String()) {
			lacking = append(lacking, r.String())
		}
	}
	return lacking, nil
}

func (u *uninstaller) isAllowed(ctx context.Context, r permission) (bool, error) {
	return u.api.CanI(ctx, authorizationv1.ResourceAttributes{
		Verb: r.Verb, Group: r.Group, Resource: r.Resource, Namespace: r.Namespace,
	})
}

package uninstall

import (
	"context"
	"slices"

	authorizationv1 "k8s.io/api/authorization/v1"
)

// right is an RBAC permission.
type right struct {
	Verb, Group, Resource string
	Namespace             string // empty: all
}

func (r right) String() string {
	text := r.Verb + " " + (&kind{group: r.Group, resource: r.Resource}).String()
	if r.Namespace != "" {
		text += " in " + r.Namespace
	}
	return text
}

// findMissingRights appends to lacking the rights that the account needs to remove the objects and does not have.
func (u *uninstaller) findMissingRights(ctx context.Context, installed []object, lacking []string) ([]string, error) {
	if ok, err := u.isAllowed(ctx, right{Verb: "*", Group: "*", Resource: "*"}); ok || err != nil {
		return lacking, err
	}
	var needed []right
	need := func(verb, namespace string, k *kind) {
		needed = append(needed, right{Verb: verb, Namespace: namespace, Group: k.group, Resource: k.resource})
	}
	for _, o := range installed {
		need("delete", o.Metadata.Namespace, o.kind)
	}
	need("patch", u.Namespace, &configMapKind)
	need("delete", u.Namespace, &configMapKind)
	if !u.SkipNodes {
		need("list", "", &nodeKind)
		need("create", u.Namespace, &podKind)
		need("delete", u.Namespace, &podKind)
	}
	checked := map[right]bool{}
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

func (u *uninstaller) isAllowed(ctx context.Context, r right) (bool, error) {
	return u.api.CanI(ctx, authorizationv1.ResourceAttributes{
		Verb: r.Verb, Group: r.Group, Resource: r.Resource, Namespace: r.Namespace,
	})
}

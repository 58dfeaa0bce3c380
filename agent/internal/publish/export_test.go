package publish

import "github.com/fingerpost/fingerpost/xds"

// InjectFault makes the publisher pass its resources through f.
func (o *Options) InjectFault(f func(*xds.Resource) *xds.Resource) {
	o.injectFault = func(_ *Publisher, u xds.Update) xds.Update {
		for i, r := range u.Set {
			u.Set[i] = f(r)
		}
		return u
	}
}

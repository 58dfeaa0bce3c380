package wellknown

import "regexp"

// SandboxedClass matches the conventional names of RuntimeClasses whose pods have their own kernel. A pod has only the
// name, not the handler.
var SandboxedClass = regexp.MustCompile(`(^|[-.])(gvisor|runsc|kata|firecracker)($|[-.])`)

// The bits of rule.routed. redirect/redirect.c and bypass/bypass.c read them.

#pragma once

#define ROUTED 1
// See redirection.Rule.Headless.
#define HEADLESS 2
// See redirection.Rule.KnownGRPC.
#define KNOWN_GRPC 4
// See redirection.Rule.HasRules.
#define HAS_RULES 8

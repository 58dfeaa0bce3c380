// The bits of rule.routed. redirect/redirect.c and bypass/bypass.c read them.

#pragma once

#define ROUTED 1
// See redirection.Rule.Headless. Earlier programs only compare the field with 0, and apply the rest of the rule.
#define HEADLESS 2

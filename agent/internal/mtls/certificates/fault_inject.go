//go:build faults

package certificates

import (
	"os"
	"time"
)

// tokenAgeEnv overrides defaultTokenAge, so that a test need not wait for it.
const tokenAgeEnv = "FINGERPOST_TEST_TOKEN_AGE"

func tokenAge() time.Duration {
	if age, err := time.ParseDuration(os.Getenv(tokenAgeEnv)); err == nil {
		return age
	}
	return defaultTokenAge
}

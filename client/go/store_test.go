package idempotency

import (
	"strings"
	"testing"
)

func TestOnlyTheExtensionReadsArgumentsWithItsOwnFunction(t *testing.T) {
	for isExtension, want := range map[bool]string{
		true:  "ours.idempotency_close($1, ours.idempotency_jsonb($2), $3)",
		false: "ours.idempotency_close($1, ($2), $3)",
	} {
		found := installation{schema: "ours", isExtension: isExtension}
		if got := found.qualify(closeKey); !strings.HasSuffix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

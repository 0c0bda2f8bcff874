package idempotency

import "testing"

func TestVersionsAreComparedAsNumbers(t *testing.T) {
	for version, want := range map[string]bool{
		"1.9": false, "1.11": false, "": false, "2.0": false, "2.1": true, "2.10": true, "10.0": true,
	} {
		if err := checkVersion(version); (err == nil) != want {
			t.Errorf("%q: got %v", version, err)
		}
	}
}

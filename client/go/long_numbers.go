// Keeps the digits that canonical JSON rounds away, so that 1790000000000000001 and
// 1790000000000000002 have different fingerprints.

package idempotency

import (
	"bytes"
	"strconv"
	"strings"
)

// safeDigits is how many significant digits a float64 always keeps.
const safeDigits = 15

// quoteLongNumbers replaces each number of valid JSON that has more than 15 significant digits, and
// loses some as a float64, with a string of them. It returns nil if there is no such number.
func quoteLongNumbers(document []byte) (quoted []byte) {
	copied := 0
	for start, end := 0, 0; start < len(document); start = end {
		end = start + 1
		switch first := document[start]; {
		case first == '"':
			end = endOfString(document, start)
		case first == '-' || '0' <= first && first <= '9':
			for end < len(document) && strings.IndexByte("0123456789.eE+-", document[end]) >= 0 {
				end++
			}
			if digits := digitsIfLong(document[start:end]); digits != nil {
				quoted = append(quoted, document[copied:start]...)
				quoted = strconv.AppendQuote(quoted, string(digits))
				copied = end
			}
		}
	}
	if quoted == nil {
		return nil
	}
	return append(quoted, document[copied:]...)
}

func digitsIfLong(number []byte) []byte {
	if len(number) <= safeDigits {
		return nil
	}
	digits := significantDigits(number)
	value, _ := strconv.ParseFloat(string(number), 64) // the document has a canonical form
	rounded := significantDigits(strconv.AppendFloat(nil, value, 'e', -1, 64))
	if len(digits) <= safeDigits || bytes.Equal(digits, rounded) {
		return nil
	}
	return digits
}

func significantDigits(number []byte) []byte {
	mantissa, _, _ := bytes.Cut(bytes.ToLower(number), []byte("e"))
	return bytes.Trim(bytes.ReplaceAll(mantissa, []byte("."), nil), "-0")
}

// joinHashes returns the fingerprint of a request, from its hashes before and after
// quoteLongNumbers. All three are in hexadecimal.
func joinHashes(rounded, exact string) string {
	const marker = "ff494b4e"
	return rounded[:32] + marker + exact[40:]
}

package typo

import (
	"fmt"
	"unicode"
)

// ExplainPasted extends the error of a parser with the first character of its text that is not ASCII. Word processors and web pages put
// such characters in place of "-", quotes and spaces, and they look the same.
func ExplainPasted(text string, err error) error {
	for i, r := range []rune(text) {
		if r > unicode.MaxASCII {
			return fmt.Errorf("%w. Character %d is %#U: %s", err, i+1, r, remedy(r))
		}
	}
	return err
}

func remedy(r rune) string {
	switch {
	case unicode.Is(unicode.Dash, r):
		return `replace this dash with "-"`
	case unicode.IsSpace(r):
		return "replace it with a plain space"
	case unicode.Is(unicode.Quotation_Mark, r):
		return "replace it with a straight quote"
	case !unicode.IsPrint(r):
		return "remove this invisible character"
	}
	return "it is not ASCII, so type it again if it was pasted"
}

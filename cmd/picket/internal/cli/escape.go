package cli

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"unicode"
)

// EscapeControls makes text from objects and hosts safe to print: whoever wrote it must not control the reader's terminal. ASCII control
// characters become visible in caret notation (^[ for ESC, as in kubectl's tables). Line feeds and tabs remain.
func EscapeControls(text string) string {
	var safe strings.Builder
	for _, r := range text { // invalid UTF-8 becomes the replacement character
		switch {
		case r == '\n' || r == '\t' || (!unicode.IsControl(r) && !unicode.Is(unicode.Bidi_Control, r)):
			safe.WriteRune(r)
		case r <= unicode.MaxASCII:
			safe.WriteString("^" + string(r^0x40))
		default:
			safe.WriteRune(unicode.ReplacementChar)
		}
	}
	return safe.String()
}

// Escaping returns a writer that applies EscapeControls. A write must not end within a character.
func Escaping(out io.Writer) io.Writer { return escapingWriter{out} }

type escapingWriter struct{ out io.Writer }

func (w escapingWriter) Write(text []byte) (int, error) {
	if _, err := io.WriteString(w.out, EscapeControls(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

// These match the patch in an error, as the server and as apply quote it.
var (
	patchInResponse = regexp.MustCompile(`patch: Invalid value: "(?:[^"\\]|\\.)*": `)
	patchInApply    = regexp.MustCompile(`applying patch:\n.*\nto:`)
)

// shortenError removes patches, which are long and may contain a Secret's data, and kubectl's advice to install CRDs.
func shortenError(message string) string {
	message = patchInResponse.ReplaceAllString(patchInApply.ReplaceAllString(message, "applying patch to:"), "")
	return strings.ReplaceAll(message, "\nensure CRDs are installed first", "")
}

// cutStream matches how client-go reports the end of a log, exec or attach that had no way to send its reason.
var cutStream = regexp.MustCompile(`INTERNAL_ERROR; received from peer|websocket: close 1006|JSON input in "\{\\"ifIncomplete`)

// explainCut adds the possible causes to the error of a stream that was cut.
func explainCut(message string) string {
	if !cutStream.MatchString(message) {
		return message
	}
	return message + "\nThe stream was cut: the credentials have expired or lost their role, or a host has closed the connection. Run the command again."
}

// ExitWithMessage replaces kubectl's handler of fatal errors, whose messages may quote objects.
func ExitWithMessage(message string, code int) {
	if message != "" {
		fmt.Fprintln(os.Stderr, EscapeControls(explainCut(strings.TrimSuffix(shortenError(message), "\n"))))
	}
	os.Exit(code)
}

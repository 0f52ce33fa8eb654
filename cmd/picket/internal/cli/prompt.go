package cli

import (
	"bufio"
	"errors"
	"fmt"
	"strings"

	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
)

// IsInteractive reports whether a user can see a question and answer it.
func IsInteractive(streams genericiooptions.IOStreams) bool {
	return printers.IsTerminal(streams.In) && printers.IsTerminal(streams.ErrOut)
}

// AskYesNo prompts the user. The default is no.
func AskYesNo(streams genericiooptions.IOStreams, question string) bool {
	fmt.Fprint(streams.ErrOut, question+" [y/N] ")
	answer, _ := bufio.NewReader(streams.In).ReadString('\n')
	answer = strings.ToLower(strings.TrimSpace(answer))
	return answer == "y" || answer == "yes"
}

// Confirm returns an error unless yes is set or the user agrees on a terminal.
func Confirm(streams genericiooptions.IOStreams, yes bool, question string) error {
	switch {
	case yes:
	case !IsInteractive(streams):
		return errors.New("nothing was changed: to confirm without a terminal, add --yes")
	case !AskYesNo(streams, question):
		return errors.New("nothing was changed")
	}
	return nil
}

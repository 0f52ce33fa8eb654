package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/utils/exec"

	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/file"
)

const pathBackup = "/picket.io/v1/backup"

// exitIncomplete is the exit code of a command that succeeded only in part.
const exitIncomplete = 2

func incompleteError(format string, args ...any) error {
	return exec.CodeExitError{Err: fmt.Errorf(format, args...), Code: exitIncomplete}
}

func newBackupCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var recipients []string
	var withoutSecrets bool
	cmd := &cobra.Command{
		Use:                   "backup (FILE | -)",
		DisableFlagsInUseLine: true,
		Short:                 "Save everything that users have stored in the fleet",
		Long: templates.LongDesc(`
			Save everything that users have stored in the fleet: all objects, the history of daemon sets, and the labels, annotations, taints
			and cordons of nodes. Any door has all of it, also while others are down.

			The file is JSON. Secrets are encrypted in it: with the public keys that are given, or else with a passphrase, which is asked for.
			The keys are those of the program age.

			An existing file is replaced when the new backup is complete. The exit code is 2 when the host could not read all of its objects.`),
		Example: templates.Examples(`
			# Save everything, and ask for a passphrase
			picket backup fleet.backup

			# Make a key once, and keep it where it is safe; then save everything without a question, for example every night
			age-keygen -o backup.key
			picket backup fleet.backup --recipient=age1...`),
		Args: exactlyOneFile,
		RunE: func(cmd *cobra.Command, args []string) error {
			keys, err := readRecipients(recipients)
			if err != nil {
				return err
			}
			file, err := fetchBackup(cmd.Context(), f)
			if err != nil {
				return err
			}
			isSecret := func(o backup.Object) bool { return strings.HasPrefix(o.Key, manifest.KindSecret+"/") }
			secrets := slices.DeleteFunc(slices.Clone(file.Objects), func(o backup.Object) bool { return !isSecret(o) })
			file.Objects = slices.DeleteFunc(file.Objects, isSecret)
			saved := secrets
			if withoutSecrets {
				saved = nil
			}
			if err := file.AddChecksums(saved); err != nil {
				return err
			}
			if len(saved) > 0 {
				if file.Secrets, err = encryptSecrets(saved, keys); err != nil {
					return err
				}
			}
			if err := saveBackup(args[0], file, streams.Out); err != nil {
				return err
			}
			how := "encrypted"
			if withoutSecrets {
				how = "left out"
			}
			fmt.Fprintf(streams.ErrOut, "Saved are %d objects. Secrets: %d, %s.\n", len(file.Objects), len(secrets), how)
			if len(file.Problems) > 0 {
				return incompleteError("objects may be missing in the backup:\n%s", strings.Join(file.Problems, "\n"))
			}
			return nil
		},
	}
	cmd.Flags().StringSliceVarP(&recipients, "recipient", "r", nil, "Public key of age (age1...) to encrypt the Secrets for, or a file of them. May be repeated.")
	cmd.Flags().BoolVar(&withoutSecrets, "without-secrets", false, "Leave the Secrets out.")
	return cmd
}

func fetchBackup(ctx context.Context, f cmdutil.Factory) (file backup.File, err error) {
	client, err := f.RESTClient()
	if err != nil {
		return file, err
	}
	err = decodeResponse(client.Get().AbsPath(pathBackup).Do(ctx), &file)
	return file, err
}

// decodeResponse decodes a response that is not an API object.
func decodeResponse(r rest.Result, into any) error {
	if err := r.Error(); err != nil { // Raw would drop the server's message
		return explainNotFound(err)
	}
	answer, err := r.Raw()
	if err == nil {
		err = json.Unmarshal(answer, into)
	}
	if err != nil {
		return fmt.Errorf("cannot read the host's answer: %w", err)
	}
	return nil
}

// explainNotFound explains the 404 of an agent that is too old to serve the request.
func explainNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return errors.New("this host's picketd does not know this command: ask a host with a newer one")
	}
	return err
}

// saveBackup writes a file that only its owner can read. An existing file is replaced atomically.
func saveBackup(path string, b backup.File, out io.Writer) error {
	text, err := json.MarshalIndent(b, "", "  ")
	if err != nil {
		return err
	}
	text = append(text, '\n')
	if path == "-" {
		_, err := out.Write(text)
		return err
	}
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is no file: - writes to stdout", path)
	}
	return file.Replace(path, text, 0o600)
}

func exactlyOneFile(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return cmdutil.UsageErrorf(cmd, "one file is needed, not %d", len(args))
	}
	return nil
}

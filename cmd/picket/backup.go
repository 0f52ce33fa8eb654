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
		Short:                 "Back up the fleet's objects to a file",
		Long: templates.LongDesc(`
			Back up all objects that users have stored in the fleet, the revision history of DaemonSets, and the labels, annotations,
			taints and cordons of hosts. You can use any door, even while other hosts are down.

			The backup is a JSON file. Secrets in it are encrypted in the format of the age tool, with the public keys from --recipient.
			Without --recipient, the command prompts for a passphrase.

			An existing file is replaced only after the new backup is complete. The exit code is 2 if the host could not read all of its
			objects.`),
		Example: templates.Examples(`
			# Back up the fleet, and prompt for a passphrase
			picket backup fleet.backup

			# Create a key once and keep it in a safe place; then back up without a prompt, for example every night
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
				how = "omitted"
			}
			fmt.Fprintf(streams.ErrOut, "Saved %d objects. Secrets: %d, %s.\n", len(file.Objects), len(secrets), how)
			if len(file.Problems) > 0 {
				return incompleteError("objects may be missing from the backup:\n%s", strings.Join(file.Problems, "\n"))
			}
			return nil
		},
	}
	cmd.Flags().StringSliceVarP(&recipients, "recipient", "r", nil, "The age public key (age1...) to encrypt Secrets with, or a file of such keys. Can be repeated.")
	cmd.Flags().BoolVar(&withoutSecrets, "without-secrets", false, "If true, do not back up Secrets.")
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
		return fmt.Errorf("cannot read the response of the host: %w", err)
	}
	return nil
}

// explainNotFound explains the 404 of an agent that is too old to serve the request.
func explainNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return errors.New("picketd on this host is too old for this command: upgrade it, or connect to a host with a newer release")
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
		return fmt.Errorf("%s is not a regular file: use - to write to stdout", path)
	}
	return file.Replace(path, text, 0o600)
}

func exactlyOneFile(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return cmdutil.UsageErrorf(cmd, "exactly one FILE is required, got %d", len(args))
	}
	return nil
}

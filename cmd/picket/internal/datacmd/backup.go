// Package datacmd has the commands for what a fleet stores: backup, restore, recover, prune and image.
package datacmd

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/sys/file"
)

// NewBackupCommand returns `picket backup`.
func NewBackupCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var recipients []string
	var withoutSecrets, force bool
	cmd := &cobra.Command{
		Use:                   "backup (FILE | -)",
		DisableFlagsInUseLine: true,
		Short:                 "Back up the fleet's objects to a file",
		Long: templates.LongDesc(`
			Back up all objects that users have stored in the fleet, the revision history of DaemonSets, and the labels, annotations,
			taints and cordons of hosts. You can use any door, even while other hosts are down.

			The backup is a JSON file. Secrets in it are encrypted in the format of the age tool, with the public keys from --recipient.
			Without --recipient, the command prompts for a passphrase.

			An existing file is replaced only after the new backup is complete. The exit code is 2 if objects may be missing, or if the
			fleet is empty and the existing file is not. The command then keeps an existing file, and writes FILE.incomplete.`),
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
			file, err := cli.FetchBackup(cmd.Context(), f)
			if err != nil {
				return err
			}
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
				file.Secrets, err = encryptSecrets(saved, keys)
				if err != nil {
					return err
				}
			}
			path := args[0]
			if !force {
				path = protectExisting(path, &file)
			}
			if err := saveBackup(path, file, streams.Out); err != nil {
				return err
			}
			how := "encrypted"
			if withoutSecrets {
				how = "omitted"
			}
			fmt.Fprintf(streams.ErrOut, "Saved %d objects. Secrets: %d, %s.\n", len(file.Objects), len(slices.DeleteFunc(secrets, isSnapshot)), how)
			if path != args[0] {
				fmt.Fprintf(streams.ErrOut, "Kept %s, and wrote %s instead. To replace the file anyway, add --force.\n", args[0], path)
			}
			if len(file.Problems) > 0 {
				return cli.IncompleteError("objects may be missing from the backup:\n%s", strings.Join(file.Problems, "\n"))
			}
			return nil
		},
	}
	cmd.Flags().StringSliceVarP(&recipients, "recipient", "r", nil, "The age public key (age1...) to encrypt Secrets with, or a file of such keys. Can be repeated.")
	cmd.Flags().BoolVar(&withoutSecrets, "without-secrets", false, "If true, do not back up Secrets.")
	cmd.Flags().BoolVar(&force, "force", false, "If true, replace an existing file even if objects may be missing.")
	return cmd
}

// protectExisting returns another path if the file there may have more than the new backup b.
func protectExisting(path string, b *backup.File) string {
	if info, err := os.Stat(path); path == "-" || err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return path
	}
	if len(b.Objects) == 0 && b.Secrets == "" {
		text, _ := os.ReadFile(path)
		if old, _ := backup.Parse(text); len(old.Objects) > 0 || old.Secrets != "" { // even a damaged file is better than none
			b.Problems = append(b.Problems, "the fleet has no objects, but the previous backup has some")
		}
	}
	if len(b.Problems) > 0 {
		return path + ".incomplete"
	}
	return path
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

func isSecret(o backup.Object) bool { return strings.HasPrefix(o.Key, manifest.KindSecret+"/") }

// isSnapshot reports whether an object is a copy of a ConfigMap or Secret that belongs to a DaemonSet's history.
func isSnapshot(o backup.Object) bool {
	return strings.HasPrefix(strings.TrimPrefix(o.Key, revisionmeta.SecretSnapshotInBackup), revisionmeta.KindSnapshot+"/")
}

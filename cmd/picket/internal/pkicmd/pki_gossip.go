package pkicmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/pki"
)

// gossipKeyStep selects the rotation step that `picket pki gossip-key` performs. The default step adds a key.
type gossipKeyStep struct {
	dir         string
	first, drop bool
	switchTo    string
	connection  []string // the flags that select the agent
}

// gossipKeys is the result of `picket pki gossip-key`, and the schema of its -o json and yaml.
type gossipKeys struct {
	metav1.TypeMeta `json:",inline"`
	File            string   `json:"file"`
	Changed         bool     `json:"changed"`
	Keys            []string `json:"keys"` // fingerprints; the first key encrypts
	// Joined is set if a part of the fleet follows by itself. Hosts then lists those whose file must be copied.
	Joined *joinedProgress `json:"joined,omitempty"`
	Hosts  []string        `json:"hosts,omitempty"`
}

func newPKIGossipKey(f cmdutil.Factory, out io.Writer) *cobra.Command {
	var step gossipKeyStep
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "gossip-key --dir=DIRECTORY [--switch=KEY|--drop|--first]",
		DisableFlagsInUseLine: true,
		Short:                 "Rotate the key that encrypts gossip between hosts",
		Long: templates.LongDesc(`
			Rotate the gossip key, which encrypts the gossip traffic between hosts.

			gossip.keys contains one key per line (32 bytes in base64); lines that start with # are comments. Hosts encrypt with the
			first key and decrypt with any key. They reload the file without a restart. A rotation has three steps:

			1. Add: run the command with only --dir. It appends a new key.
			2. Switch: run it with --switch. It moves the new key to the top.
			3. Drop: run it with --drop. It removes the old keys.

			After each step, copy gossip.keys to every host, including hosts that are switched off, before you start the next step. A
			host cannot decrypt messages without the key that its peers encrypt with. Each step prints a command that waits until all
			hosts have the file; that command needs a connection to an agent.

			Hosts that joined with a token need no copies. The command sends the keys to the doors (see --kubeconfig) and waits for
			these hosts. If such a host is down, it receives the keys when it returns.

			If any other host was down during a step, copy the current file to it before you start it. If a key may be compromised,
			complete all three steps as soon as you can: hosts accept the old key until you drop it.`),
		Example: templates.Examples(`
			# Start a rotation: add a new key
			picket pki gossip-key --dir=picket-fleet

			# After all hosts have the new key, encrypt with it
			picket pki gossip-key --dir=picket-fleet --switch=1c5a7e90

			# After all hosts encrypt with the new key, remove the old keys
			picket pki gossip-key --dir=picket-fleet --drop

			# Create the first key for a fleet that does not encrypt its gossip yet
			picket pki gossip-key --dir=picket-fleet --first`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("switch") && step.switchTo == "" {
				return cmdutil.UsageErrorf(cmd, "--switch requires the key ID that this command printed when it added the key")
			}
			var managed *managedHosts
			if !step.first && pki.HasManagedHosts(step.dir) {
				managed, step.connection = &managedHosts{dir: step.dir, factory: f}, connectionFlags(cmd)
			}
			keys, err := step.run(cmd.Context(), managed)
			if err != nil {
				return err
			}
			return cli.PrintResult(output, keys, out, func(out io.Writer) error { return step.print(keys, out) })
		},
	}
	cli.AddOutput(cmd, output)
	requireDirectory(cmd, &step.dir, "dir", "Directory of the fleet's CA.")
	cmd.Flags().BoolVar(&step.first, "first", false, "If true, create gossip.keys for a fleet that has no gossip key yet.")
	cmd.Flags().StringVar(&step.switchTo, "switch", "", "The ID of the key to encrypt with from now on.")
	cmd.Flags().BoolVar(&step.drop, "drop", false, "If true, remove all keys except the key that encrypts.")
	cmd.MarkFlagsMutuallyExclusive("first", "switch", "drop")
	return cmd
}

// run performs the step, and delivers the keys unless managed is nil.
func (s gossipKeyStep) run(ctx context.Context, managed *managedHosts) (*gossipKeys, error) {
	if managed == nil {
		return s.apply(time.Now())
	}
	nodes, err := cli.ListNodes(ctx, managed.factory)
	if err != nil {
		return nil, fmt.Errorf("cannot connect to the fleet to deliver the keys: %w; nothing was changed. Select a door with --kubeconfig", err)
	}
	k, err := s.apply(time.Now())
	if err == nil {
		err = managed.deliver(ctx, nodes, deliveryOptions{})
	}
	if err != nil {
		return nil, err
	}
	return k, managed.await(ctx, func(nodes []corev1.Node) (bool, error) {
		k.Joined, k.Hosts = newJoinedProgress(), nil
		for _, n := range nodes {
			if done := n.Annotations[pki.AnnotationGossipKeys] == strings.Join(k.Keys, ","); isManaged(n) {
				k.Joined.add(n, done)
			} else if !done {
				k.Hosts = append(k.Hosts, n.Name)
			}
		}
		return len(k.Joined.Pending) == 0, nil
	})
}

func (s gossipKeyStep) apply(now time.Time) (*gossipKeys, error) {
	var g pki.GossipKeys
	var err error
	changed, what := true, "add a gossip key"
	switch {
	case s.first:
		g, err = pki.FirstGossipKey(s.dir, now)
		what = "create the first gossip key"
	case s.switchTo != "":
		g, changed, err = pki.SwitchGossipKey(s.dir, s.switchTo)
		what = "switch to another gossip key"
	case s.drop:
		g, changed, err = pki.DropGossipKeys(s.dir)
		what = "drop gossip keys"
	default:
		g, err = pki.AddGossipKey(s.dir, now)
	}
	switch {
	case errors.Is(err, fs.ErrExist):
		return nil, fmt.Errorf("cannot %s: %w; omit --first to add a key to the existing file", what, err)
	case errors.Is(err, fs.ErrNotExist) && !s.first:
		return nil, fmt.Errorf("cannot %s: %w; copy the file back from %s on any host, or use --first if no host has it", what, err, hostPKI)
	case err != nil:
		return nil, fmt.Errorf("cannot %s: %w", what, err)
	}
	return &gossipKeys{
		TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "GossipKeys"},
		File:     filepath.Join(s.dir, pki.FileGossipKeys), Changed: changed, Keys: g.Fingerprints(),
	}, nil
}

func (s gossipKeyStep) print(k *gossipKeys, out io.Writer) error {
	last := k.Keys[len(k.Keys)-1]
	done := fmt.Sprintf("Added key %s to %s (SECRET).", last, k.File)
	switch {
	case !k.Changed:
		done = k.File + " is already up to date."
	case s.switchTo != "":
		done = fmt.Sprintf("Switched to key %s.", k.Keys[0])
	case s.drop:
		done = fmt.Sprintf("Removed all keys except %s.", k.Keys[0])
	}
	text := done + " The file contains these keys:\n"
	for i, key := range k.Keys {
		use := "decrypts"
		if i == 0 {
			use = "encrypts and decrypts"
		}
		text += fmt.Sprintf("  %s  %s\n", key, use)
	}
	text += s.describeCopying(k)
	switch command := strings.TrimSpace("picket pki gossip-key --dir=" + s.dir + " " + cli.ShellJoin(s.connection)); {
	case s.first || len(k.Keys) == 1:
	case s.switchTo == "":
		text += fmt.Sprintf("Then switch to the new key:\n  %s --switch=%s\n", command, last)
	default:
		text += fmt.Sprintf("Then remove the old keys:\n  %s --drop\n", command)
	}
	_, err := io.WriteString(out, text)
	return err
}

// describeCopying returns how the file gets to the hosts.
func (s gossipKeyStep) describeCopying(k *gossipKeys) string {
	text, nodes := "", "--all"
	if k.Joined != nil {
		text, nodes = k.Joined.String(), strings.Join(k.Hosts, " ")
		if len(k.Hosts) == 0 {
			return text
		}
	}
	text += fmt.Sprintf("Copy the file to %s on %s (owner root, mode 0600). ", filepath.Join(hostPKI, pki.FileGossipKeys), formatPending(k.Hosts))
	if s.first {
		return text + "Hosts with the file cannot communicate with hosts without it, so copy it to all hosts at the same time.\n"
	}
	return text + fmt.Sprintf("To wait until all hosts have the file, run:\n  picket wait node %s --for=jsonpath='{.metadata.annotations.%s}'=%s\n",
		nodes, strings.ReplaceAll(pki.AnnotationGossipKeys, ".", `\.`), strings.Join(k.Keys, ","))
}

package main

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

	"github.com/picketd/picket/cluster/pki"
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
		Short:                 "Replace the key that encrypts gossip, step by step",
		Long: templates.LongDesc(`
			Replace the key that encrypts gossip, step by step.

			gossip.keys holds one key a line: 32 bytes in base64. The first encrypts, all of them decrypt. Lines that begin with # are
			comments. Hosts take up a new file without a restart. A rotation takes three steps, and each must have reached every host, also those that are
			switched off now, before the next begins: a host that does not know the key the others encrypt with cannot hear them.

			 *  Add: without other flags, a new key is put behind the others. Copy gossip.keys to every host.
			 *  Switch: --switch moves the new key to the top. Copy gossip.keys to every host.
			 *  Drop: --drop removes the others. Copy gossip.keys to every host.

			After each step the command prints another one, which waits until all hosts have the file. It needs an agent.

			Hosts that joined with a token need no file: the command delivers the keys to the doors (--kubeconfig), and waits for these hosts. If
			such a host is down, it gets the keys when it returns.

			Give any other host that slept through a step the present file before it is started: it is heard until its key is dropped, but hears
			the others only with the key they encrypt with. When a key may have leaked, do all three as soon as you can: until the last,
			who has it is heard.`),
		Example: templates.Examples(`
			# Begin a rotation
			picket pki gossip-key --dir=fleet

			# When all hosts have the new key: encrypt with it
			picket pki gossip-key --dir=fleet --switch=1c5a7e90

			# When all hosts do: remove the others
			picket pki gossip-key --dir=fleet --drop

			# Make the first key of a fleet that did not encrypt its gossip
			picket pki gossip-key --dir=fleet --first`),
		Args: noArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("switch") && step.switchTo == "" {
				return cmdutil.UsageErrorf(cmd, "--switch: name the key, as this command has printed it when the key was added")
			}
			var managed *managedHosts
			if !step.first && pki.HasManagedHosts(step.dir) {
				managed, step.connection = &managedHosts{dir: step.dir, factory: f}, connectionFlags(cmd)
			}
			keys, err := step.run(cmd.Context(), managed)
			if err != nil {
				return err
			}
			return printResult(output, keys, out, func(out io.Writer) error { return step.print(keys, out) })
		},
	}
	addOutput(cmd, output)
	requireDirectory(cmd, &step.dir, "dir", "Directory of the fleet's authority.")
	cmd.Flags().BoolVar(&step.first, "first", false, "If true, make gossip.keys for a fleet whose hosts have none.")
	cmd.Flags().StringVar(&step.switchTo, "switch", "", "Encrypt with this key from now on.")
	cmd.Flags().BoolVar(&step.drop, "drop", false, "If true, remove all keys but the one that encrypts.")
	cmd.MarkFlagsMutuallyExclusive("first", "switch", "drop")
	return cmd
}

// run performs the step, and delivers the keys unless managed is nil.
func (s gossipKeyStep) run(ctx context.Context, managed *managedHosts) (*gossipKeys, error) {
	if managed == nil {
		return s.apply(time.Now())
	}
	nodes, err := listNodes(ctx, managed.factory)
	if err != nil {
		return nil, fmt.Errorf("cannot reach the fleet, whose hosts get their keys from the doors: %w: name a door with --kubeconfig; nothing was changed", err)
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
		what = "make a first gossip key"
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
		return nil, fmt.Errorf("cannot %s: %w: leave --first away to add one to it", what, err)
	case errors.Is(err, fs.ErrNotExist) && !s.first:
		return nil, fmt.Errorf("cannot %s: %w: copy it back from %s of any host, or, when no host has one, give --first", what, err, hostPKI)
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
	done := fmt.Sprintf("Key %s was added to %s, which is SECRET.", last, k.File)
	switch {
	case !k.Changed:
		done = k.File + " is as it should be already."
	case s.switchTo != "":
		done = fmt.Sprintf("Key %s encrypts from now on.", k.Keys[0])
	case s.drop:
		done = fmt.Sprintf("Key %s is the only one left.", k.Keys[0])
	}
	text := done + " Its keys now:\n"
	for i, key := range k.Keys {
		use := "decrypts"
		if i == 0 {
			use = "encrypts and decrypts"
		}
		text += fmt.Sprintf("  %s  %s\n", key, use)
	}
	text += s.describeCopying(k)
	switch command := strings.TrimSpace("picket pki gossip-key --dir=" + s.dir + " " + shellJoin(s.connection)); {
	case s.first || len(k.Keys) == 1:
	case s.switchTo == "":
		text += fmt.Sprintf("Then switch to the new key:\n  %s --switch=%s\n", command, last)
	default:
		text += fmt.Sprintf("Then remove the others:\n  %s --drop\n", command)
	}
	_, err := io.WriteString(out, text)
	return err
}

// describeCopying returns how the file gets to the hosts.
func (s gossipKeyStep) describeCopying(k *gossipKeys) string {
	text, nodes := "", "--all"
	if k.Joined != nil {
		if text, nodes = k.Joined.String(), strings.Join(k.Hosts, " "); len(k.Hosts) == 0 {
			return text
		}
	}
	text += fmt.Sprintf("Copy it to %s of %s, owner root, mode 0600. ", filepath.Join(hostPKI, pki.FileGossipKeys), formatPending(k.Hosts))
	if s.first {
		return text + "A host with it and one without cannot hear each other: copy it to all at once.\n"
	}
	return text + fmt.Sprintf("This waits until all hosts have it:\n  picket wait node %s --for=jsonpath='{.metadata.annotations.%s}'=%s\n",
		nodes, strings.ReplaceAll(pki.AnnotationGossipKeys, ".", `\.`), strings.Join(k.Keys, ","))
}

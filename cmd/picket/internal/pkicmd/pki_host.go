package pkicmd

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/pki"
)

// pkiHostCommand is `picket pki host` with its flags.
type pkiHostCommand struct {
	Destination
	addresses   []string
	door        bool
	renew       bool // replace only the files that are outdated
	renewBefore time.Duration
	dryRun      bool
	output      *genericclioptions.PrintFlags
}

// hostFiles is the result of `picket pki host`, and the schema of its -o json and yaml.
type hostFiles struct {
	metav1.TypeMeta `json:",inline"`
	Host            string      `json:"host"`
	Fleet           string      `json:"fleet"`
	Directory       string      `json:"directory"`
	Changed         bool        `json:"changed"`
	Files           []string    `json:"files"`            // that have changed
	Reason          string      `json:"reason,omitempty"` // for the new certificate
	Door            bool        `json:"door"`
	Addresses       []string    `json:"addresses"`
	Expires         metav1.Time `json:"expires"`

	expiry string
	dryRun bool
}

func newPKIHost(streams genericiooptions.IOStreams) *cobra.Command {
	c := &pkiHostCommand{Destination: Destination{Warnings: streams.ErrOut}, output: genericclioptions.NewPrintFlags("")}
	cmd := &cobra.Command{
		Use:                   "host NAME [--address=ADDRESS[,ADDRESS]] --dir=DIRECTORY --out=DIRECTORY [--door=true] [--renew-before=TIME]",
		DisableFlagsInUseLine: true,
		Short:                 "Issue the certificate of a host",
		Long: templates.LongDesc(`
			Issue the certificate of a host, and write all files that the host needs to --out: ca.crt, host.crt, host.key and
			gossip.keys. Copy them to /etc/picket/pki on that host only. picketd reloads new files without a restart.

			NAME is the host's node.name, by default its hostname in lower case. A door needs --address, the addresses at which users
			reach its API. A plain host needs no address.

			A door accepts writes for the whole fleet, forwards users' requests to other hosts, and holds all Secrets. A plain host
			reports only its own state and receives only the Secrets that its pods use, so a compromised plain host cannot change other
			hosts. This command makes a new host a door by default. Three or five doors are enough: pass --door=false for all other
			hosts.

			In scripts, use --renew-before. The command then writes only files that are missing or outdated. A certificate is outdated
			if it expires too soon, has different addresses, or was issued by another CA. With -o json, the output has the field
			"changed" and lists the changed files.`),
		Example: templates.Examples(`
			# Issue the certificate of the door host-01
			picket pki host host-01 --address=10.0.0.1,host-01.lan --dir=picket-fleet --out=hosts/host-01

			# Issue a certificate for a plain host, valid for 30 days
			picket pki host kiosk-07 --door=false --validity=720h --dir=picket-fleet --out=hosts/kiosk-07

			# Renew a certificate
			picket pki host host-01 --address=10.0.0.1,host-01.lan --dir=picket-fleet --out=hosts/host-01 --force

			# Renew a certificate only if it expires within 30 days
			picket pki host host-01 --address=10.0.0.1,host-01.lan --renew-before=720h --dir=picket-fleet --out=hosts/host-01 -o json`),
		Args: cli.ExactlyOneName, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error { return c.run(cmd, args[0], streams.Out) },
	}
	c.addFlags(cmd)
	return cmd
}

func (c *pkiHostCommand) addFlags(cmd *cobra.Command) {
	cli.AddOutput(cmd, c.output)
	c.Destination.addFlags(cmd)
	cmd.Flags().DurationVar(&c.renewBefore, "renew-before", 0, "Replace existing files only if they are outdated or the certificate expires within this time, such as 720h.")
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, "If true, only show which files would change.")
	requireDirectory(cmd, &c.Out, "out", "Directory for the host's files. It is created if it does not exist.")
	// Not StringSliceVar, which reads CSV and drops everything after a line break.
	cmd.Flags().StringArrayVar(&c.addresses, "address", nil, "IP addresses and DNS names at which the host is reachable, in addition to its name.")
	cmd.Flags().BoolVar(&c.door, "door", true, "If true, the host is a door, which accepts writes and holds all Secrets. If false, it is a plain host. If omitted, a host that already has a certificate keeps its role.")
}

func (c *pkiHostCommand) run(cmd *cobra.Command, name string, out io.Writer) (err error) {
	c.renew = cmd.Flags().Changed("renew-before")
	host := pki.Host{Node: name, Validity: c.Validity, Door: c.door}
	for _, list := range c.addresses {
		host.Addresses = append(host.Addresses, strings.Split(list, ",")...)
	}
	if err := CheckHost(host); err != nil {
		return err
	}
	if !cmd.Flags().Changed("door") {
		host.Door, err = c.isDoor(name)
		if err != nil {
			return err
		}
	}
	if host.Door && len(host.Addresses) == 0 {
		return cmdutil.UsageErrorf(cmd, "--address is required for a door: pass the address at which users reach %s, or --door=false for a plain host", name)
	}
	files, err := c.issue(host, pki.AwaitIssueTime(c.Dir, name))
	if err != nil {
		return err
	}
	return cli.PrintResult(c.output, files, out, files.print)
}

// isDoor returns the default of --door: the role in the host's last certificate, or true for a new host.
func (c *pkiHostCommand) isDoor(node string) (bool, error) {
	a, err := c.ReadAuthority()
	if err != nil {
		return false, err
	}
	undecided := func(cause error) error {
		return fmt.Errorf("cannot determine whether host %s is a door: %w; pass --door=true or --door=false", node, cause)
	}
	door, known, err := pki.WasDoor(c.Dir, c.Out, node)
	if err != nil {
		return false, undecided(err)
	} else if known {
		return door, nil
	}
	record := filepath.Join(c.Dir, pki.FileIssued)
	switch own, others, err := a.Unrecorded(c.Dir); {
	case err != nil:
		return false, undecided(err)
	case others:
		return false, undecided(fmt.Errorf("%s does not list the certificates of the previous CA", record))
	case own:
		fmt.Fprintf(c.Warnings, "Warning: host %s becomes a door. %s does not list all earlier certificates: if it was a plain host, add --door=false.\n", node, record)
	}
	return true, nil
}

// issue issues or renews the certificate, and writes the files that have changed.
func (c *pkiHostCommand) issue(host pki.Host, now time.Time) (*hostFiles, error) {
	a, err := c.ReadAuthority()
	if err != nil {
		return nil, err
	}
	if c.renew && c.renewBefore >= c.Validity {
		return nil, fmt.Errorf("--renew-before: a certificate that is valid for %s would be renewed every time: use a shorter duration", c.Validity)
	}
	keys, err := pki.ReadGossipKeys(filepath.Join(c.Dir, pki.FileGossipKeys))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read the gossip keys for host %s: %w; copy the file back from %s on any host. If no host has it, run: picket pki gossip-key --first --dir=%s", host.Node, err, hostPKI, c.Dir)
	} else if err != nil {
		return nil, fmt.Errorf("cannot read the gossip keys for host %s: %w", host.Node, err)
	}
	kit, why, fresh := pki.HostKit{CA: a.TrustedPEM(), Gossip: keys}, "", true
	if c.renew && !c.force {
		kit.Pair, why, err = a.RenewHost(c.Out, host, c.renewBefore, now)
		fresh = why != ""
	} else {
		kit.Pair, err = a.IssueHost(host, now)
	}
	if err != nil {
		return nil, err
	}
	leaf, err := kit.Pair.Leaf()
	if err != nil {
		return nil, err
	}
	files := &hostFiles{
		TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "HostFiles"},
		Host:     host.Node, Fleet: a.Name(), Directory: c.Out, Files: kit.Changes(c.Out), Reason: why,
		Door: host.Door, Addresses: pki.NamesIn(leaf), Expires: metav1.NewTime(leaf.NotAfter), expiry: formatExpiry(leaf, a), dryRun: c.dryRun,
	}
	files.Changed = len(files.Files) > 0
	if files.Changed && !c.dryRun {
		if fresh {
			if err := c.RecordCertificate(a, leaf, HostArguments(host)...); err != nil {
				return nil, fmt.Errorf("cannot write the files of host %s: %w", host.Node, err)
			}
		}
		if err := kit.Write(c.Out, c.force || c.renew); err != nil {
			return nil, explainExists(fmt.Errorf("cannot write the files of host %s: %w", host.Node, err))
		}
	}
	return files, nil
}

// HostArguments returns the arguments of picket pki that issue a host's certificate again.
func HostArguments(host pki.Host) []string {
	args := []string{"host", host.Node}
	if len(host.Addresses) > 0 {
		args = append(args, "--address="+strings.Join(host.Addresses, ","))
	}
	return append(args, fmt.Sprintf("--door=%v", host.Door))
}

func (m *hostFiles) print(out io.Writer) error {
	switch {
	case !m.Changed:
		_, err := fmt.Fprintf(out, "The files of host %q in %s are up to date. The certificate expires on %s.\n", m.Host, m.Directory, m.expiry)
		return err
	case m.dryRun:
		_, err := fmt.Fprintf(out, "These files of host %q in %s would change: %s\n", m.Host, m.Directory, strings.Join(m.Files, ", "))
		return err
	}
	kind := "certificate of a door, which accepts writes and holds all Secrets"
	if !m.Door {
		kind = "certificate of a plain host"
	}
	_, err := fmt.Fprintf(out, `The files of host %q of fleet %q are in %s:
  %-12s the fleet's CA bundle
  %-12s %s; valid for %s; expires on %s
  %-12s SECRET: anyone who has it can impersonate this host
  %-12s SECRET: encrypts gossip, the same on every host
Copy all four files to %s on %s only (owner root; mode 0600 for the secret files).
Renew the certificate with --force before it expires.
`, m.Host, m.Fleet, m.Directory, pki.FileCA, pki.FileHost, kind, strings.Join(m.Addresses, ", "), m.expiry, pki.FileHostKey, pki.FileGossipKeys, hostPKI, m.Host)
	if err == nil && m.Door && hasManyDoors(filepath.Dir(m.Directory)) {
		_, err = fmt.Fprintf(out, "%s has the files of more than %d doors. Every door can change the fleet and read all Secrets. Use --door=false for hosts that do not need this.\n", filepath.Dir(m.Directory), report.MaxDoors)
	}
	return err
}

// hasManyDoors reports whether the subdirectories of dir hold the certificates of more than report.MaxDoors doors.
func hasManyDoors(dir string) bool {
	hosts, _ := os.ReadDir(dir) // without it there is no hint
	doors := 0
	for _, host := range hosts {
		if id, err := pki.ReadIdentity(filepath.Join(dir, host.Name()), time.Now()); err == nil && id.Door() {
			doors++
		}
		if doors > report.MaxDoors {
			return true
		}
	}
	return false
}

package main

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

	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/report"
)

// pkiHostCommand is `picket pki host` with its flags.
type pkiHostCommand struct {
	destination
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
	c := &pkiHostCommand{destination: destination{warnings: streams.ErrOut}, output: genericclioptions.NewPrintFlags("")}
	cmd := &cobra.Command{
		Use:                   "host NAME [--address=ADDRESS[,ADDRESS]] --dir=DIRECTORY --out=DIRECTORY [--door=true] [--renew-before=TIME]",
		DisableFlagsInUseLine: true,
		Short:                 "Make the certificate of a host",
		Long: templates.LongDesc(`
			Make the certificate of a host, and put all that the host needs into a directory: ca.crt, host.crt, host.key and gossip.keys.
			They belong into /etc/picket/pki on that host and nowhere else. A host takes up new ones without a restart.

			NAME is the host's node.name, by default its hostname in lower case. A door needs the addresses at which users reach its API; a plain
			host needs none.

			Every host may speak for itself. A door may also change objects for the whole fleet, and pass on to other hosts what its users
			ask for, and it has all Secrets. Three or five doors are enough: give --door=false to all other hosts. One of those that is stolen
			has only the Secrets that its pods use, and can change nothing on other hosts.

			For scripts there is --renew-before. It makes files only where there are none, or where they are not what is asked for: the
			certificate expires too soon, has other addresses, or is of another authority. -o json has "changed", and the files that changed.`),
		Example: templates.Examples(`
			# Make what host-01 needs
			picket pki host host-01 --address=10.0.0.1,host-01.lan --dir=fleet --out=hosts/host-01

			# A host that may change nothing elsewhere, for 30 days
			picket pki host kiosk-07 --door=false --validity=720h --dir=fleet --out=hosts/kiosk-07

			# Renew a certificate
			picket pki host host-01 --address=10.0.0.1,host-01.lan --dir=fleet --out=hosts/host-01 --force

			# Renew it only if it has less than 30 days left
			picket pki host host-01 --address=10.0.0.1,host-01.lan --renew-before=720h --dir=fleet --out=hosts/host-01 -o json`),
		Args: exactlyOneName, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error { return c.run(cmd, args[0], streams.Out) },
	}
	c.addFlags(cmd)
	return cmd
}

func (c *pkiHostCommand) addFlags(cmd *cobra.Command) {
	addOutput(cmd, c.output)
	c.destination.addFlags(cmd)
	cmd.Flags().DurationVar(&c.renewBefore, "renew-before", 0, "Replace what is there only if it has changed, or if the certificate has less time left than this, such as 720h.")
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, "If true, change no file and only say what would change.")
	requireDirectory(cmd, &c.out, "out", "Directory for the host's files. It is made when it is not there.")
	// Not StringSliceVar, which reads CSV and drops everything after a line break.
	cmd.Flags().StringArrayVar(&c.addresses, "address", nil, "IP addresses and DNS names under which the host is reached, beside its name.")
	cmd.Flags().BoolVar(&c.door, "door", true, "If true, the host may change objects for the fleet and pass on the calls of users. Without this flag, a host that has had a certificate keeps its role.")
}

func (c *pkiHostCommand) run(cmd *cobra.Command, name string, out io.Writer) (err error) {
	c.renew = cmd.Flags().Changed("renew-before")
	host := pki.Host{Node: name, Validity: c.validity, Door: c.door}
	for _, list := range c.addresses {
		host.Addresses = append(host.Addresses, strings.Split(list, ",")...)
	}
	if err := checkHost(host); err != nil {
		return err
	}
	if !cmd.Flags().Changed("door") {
		if host.Door, err = c.isDoor(name); err != nil {
			return err
		}
	}
	if host.Door && len(host.Addresses) == 0 {
		return cmdutil.UsageErrorf(cmd, "--address is needed for a door: give the address at which users reach %s, or --door=false for a plain host", name)
	}
	files, err := c.issue(host, time.Now())
	if err != nil {
		return err
	}
	return printResult(c.output, files, out, files.print)
}

// isDoor returns the default of --door: the role in the host's last certificate, or true for a new host.
func (c *pkiHostCommand) isDoor(node string) (bool, error) {
	a, err := c.readAuthority()
	if err != nil {
		return false, err
	}
	undecided := func(cause error) error {
		return fmt.Errorf("cannot determine whether host %s is a door: %w: give --door=true or --door=false", node, cause)
	}
	door, known, err := pki.WasDoor(c.dir, c.out, node)
	if err != nil {
		return false, undecided(err)
	} else if known {
		return door, nil
	}
	record := filepath.Join(c.dir, pki.FileIssued)
	switch own, others, err := a.Unrecorded(c.dir); {
	case err != nil:
		return false, undecided(err)
	case others:
		return false, undecided(fmt.Errorf("%s does not list the certificates of the previous authority", record))
	case own:
		fmt.Fprintf(c.warnings, "Warning: host %s becomes a door. %s does not list all earlier certificates: if it was a plain host, add --door=false.\n", node, record)
	}
	return true, nil
}

// issue issues or renews the certificate, and writes the files that have changed.
func (c *pkiHostCommand) issue(host pki.Host, now time.Time) (*hostFiles, error) {
	a, err := c.readAuthority()
	if err != nil {
		return nil, err
	}
	if c.renew && c.renewBefore >= c.validity {
		return nil, fmt.Errorf("--renew-before: a certificate that is valid for %s would be renewed every time: give less than that", c.validity)
	}
	keys, err := pki.ReadGossipKeys(filepath.Join(c.dir, pki.FileGossipKeys))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot give host %s the gossip keys: %w: copy it back from %s of any host, or, when no host has one, make it with picket pki gossip-key --first --dir=%s", host.Node, err, hostPKI, c.dir)
	} else if err != nil {
		return nil, fmt.Errorf("cannot give host %s the gossip keys: %w", host.Node, err)
	}
	kit, why, fresh := pki.HostKit{CA: a.TrustedPEM(), Gossip: keys}, "", true
	if c.renew && !c.force {
		kit.Pair, why, err = a.RenewHost(c.out, host, c.renewBefore, now)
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
		Host:     host.Node, Fleet: a.Name(), Directory: c.out, Files: kit.Changes(c.out), Reason: why,
		Door: host.Door, Addresses: pki.NamesIn(leaf), Expires: metav1.NewTime(leaf.NotAfter), expiry: formatExpiry(leaf, a), dryRun: c.dryRun,
	}
	files.Changed = len(files.Files) > 0
	if files.Changed && !c.dryRun {
		if fresh {
			if err := c.recordCertificate(a, leaf, hostArguments(host)...); err != nil {
				return nil, fmt.Errorf("cannot make the files of host %s: %w", host.Node, err)
			}
		}
		if err := kit.Write(c.out, c.force || c.renew); err != nil {
			return nil, explainExists(fmt.Errorf("cannot make the files of host %s: %w", host.Node, err))
		}
	}
	return files, nil
}

// hostArguments returns the arguments of picket pki that issue a host's certificate again.
func hostArguments(host pki.Host) []string {
	args := []string{"host", host.Node}
	if len(host.Addresses) > 0 {
		args = append(args, "--address="+strings.Join(host.Addresses, ","))
	}
	return append(args, fmt.Sprintf("--door=%v", host.Door))
}

func (m *hostFiles) print(out io.Writer) error {
	switch {
	case !m.Changed:
		_, err := fmt.Fprintf(out, "The files of host %q in %s are as they should be. The certificate expires on %s.\n", m.Host, m.Directory, m.expiry)
		return err
	case m.dryRun:
		_, err := fmt.Fprintf(out, "These files of host %q in %s would change: %s\n", m.Host, m.Directory, strings.Join(m.Files, ", "))
		return err
	}
	kind := "a door: it may change objects for the fleet"
	if !m.Door {
		kind = "no door: it speaks for itself only"
	}
	_, err := fmt.Fprintf(out, `The files of host %q of fleet %q are in %s:
  %-12s the fleet's authorities
  %-12s %s; reached as %s; expires on %s
  %-12s SECRET: who has it is this host
  %-12s SECRET: encrypts gossip, the same on every host
Copy all four to %s on %s and nowhere else: owner root, the secret ones with mode 0600. Make new ones with --force before they expire.
`, m.Host, m.Fleet, m.Directory, pki.FileCA, pki.FileHost, kind, strings.Join(m.Addresses, ", "), m.expiry, pki.FileHostKey, pki.FileGossipKeys, hostPKI, m.Host)
	if err == nil && m.Door && hasManyDoors(filepath.Dir(m.Directory)) {
		_, err = fmt.Fprintf(out, "%s has the files of more than %d doors. Each can write for the fleet and read all Secrets: --door=false makes a host that cannot.\n", filepath.Dir(m.Directory), report.MaxDoors)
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

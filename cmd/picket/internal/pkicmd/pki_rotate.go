package pkicmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"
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
	"github.com/picketd/picket/internal/text/shortlist"
)

// rotation holds the options of `picket pki rotate-ca`.
type rotation struct {
	dir           string
	begin         bool
	hostsDone     string // the step that all hosts have completed; if set, no agent is contacted
	forget        []string
	forgetUnknown bool
	connection    []string // the flags that select the agent
	listNodes     func(context.Context) ([]corev1.Node, error)
	managed       *managedHosts // nil if all hosts have offline certificates
}

// The steps of a CA rotation. A step is complete when no host or user is pending.
const (
	stepTrust = "trust" // every host trusts both authorities
	stepUsers = "users" // users have certificates from the new authority
	stepHosts = "hosts" // hosts have certificates from the new authority
	stepDrop  = "drop"  // every host trusts only the new authority
	stepNone  = "none"
)

var rotationSteps = []string{stepTrust, stepUsers, stepHosts, stepDrop, stepNone}

// authorityChange is the result of `picket pki rotate-ca`, and the schema of its -o json and yaml.
type authorityChange struct {
	metav1.TypeMeta `json:",inline"`
	Authority       string   `json:"authority"` // the new authority, or the only one
	Old             []string `json:"old"`
	Changed         bool     `json:"changed"` // this call has changed files
	Step            string   `json:"step"`
	// Hosts and Users are pending in this step. UnknownUsers means that unrecorded users may be pending too.
	Hosts        []string `json:"hosts"`
	Users        []string `json:"users"`
	UnknownUsers bool     `json:"unknownUsers"`
	// Commands issue the missing certificates.
	Commands []string `json:"commands"`
	// Joined is set if a part of the fleet follows by itself. Hosts then lists only those whose files must be copied.
	Joined *joinedProgress `json:"joined,omitempty"`
}

func newPKIRotateCA(f cmdutil.Factory, out io.Writer) *cobra.Command {
	r := rotation{listNodes: func(ctx context.Context) ([]corev1.Node, error) { return cli.ListNodes(ctx, f) }}
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "rotate-ca --dir=DIRECTORY [--begin] [--hosts-done=STEP] [--forget=USER] [--forget-unknown]",
		DisableFlagsInUseLine: true,
		Short:                 "Rotate the certificate authority (CA) of a running fleet",
		Long: templates.LongDesc(`
			Rotate the certificate authority (CA) of a fleet without downtime.

			Start with --begin, which creates the new CA. Then run the command repeatedly. Each run checks the progress, performs the
			next step if the previous step is complete, and prints what you must do next. You can interrupt or repeat the command at any
			time. The steps are:

			1. trust: ca.crt contains both CAs. Copy it to every host.
			2. users: the new CA issues all certificates. Create new kubeconfigs for the users.
			3. hosts: issue new certificates for the hosts. Only the new kubeconfigs accept them.
			4. drop: ca.crt contains only the new CA. Copy it to every host.

			The command asks a host (see --kubeconfig) which CAs each host trusts and which CA issued its certificate. A host that is
			down counts until you remove it with picket delete node. The list of users comes from issued.jsonl in --dir, which lacks the
			certificates that earlier releases issued.

			Hosts that joined with a token need no copies. The command sends their files to the doors and waits for these hosts. If such
			a host is down, it is updated when it returns, provided that it returns within 30 days.`),
		Example: templates.Examples(`
			# Start a rotation, and run the command again after each step
			picket pki rotate-ca --dir=picket-fleet --begin --kubeconfig=ana.kubeconfig
			picket pki rotate-ca --dir=picket-fleet --kubeconfig=ana.kubeconfig

			# Continue without a new kubeconfig for the user ben, who loses access
			picket pki rotate-ca --dir=picket-fleet --kubeconfig=ana.kubeconfig --forget=ben

			# Without a connection to the fleet, confirm that every host has the ca.crt with both CAs
			picket pki rotate-ca --dir=picket-fleet --hosts-done=trust`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if r.hostsDone != "" && !slices.Contains(rotationSteps, r.hostsDone) {
				return cmdutil.UsageErrorf(cmd, "--hosts-done: unknown step %q: use one of %s", r.hostsDone, strings.Join(rotationSteps, ", "))
			}
			r.connection = connectionFlags(cmd)
			if pki.HasManagedHosts(r.dir) && r.hostsDone == "" {
				r.managed = &managedHosts{dir: r.dir, factory: f}
			}
			change, err := r.advance(cmd.Context(), time.Now())
			if err != nil {
				return err
			}
			return cli.PrintResult(output, change, out, func(out io.Writer) error { return r.print(change, out) })
		},
	}
	cli.AddOutput(cmd, output)
	requireDirectory(cmd, &r.dir, "dir", "Directory of the fleet's CA.")
	cmd.Flags().BoolVar(&r.begin, "begin", false, "If true, start a rotation by creating the new CA, unless a rotation is in progress.")
	cmd.Flags().StringVar(&r.hostsDone, "hosts-done", "", "Do not connect to the fleet, and assume that all hosts have completed this step: trust, users, hosts or drop (none only shows the state). The command prints the value to pass next.")
	cmd.Flags().StringSliceVar(&r.forget, "forget", nil, "Users who get no new certificate. They lose access at the end of the rotation.")
	cmd.Flags().BoolVar(&r.forgetUnknown, "forget-unknown", false, "If true, continue although users may have certificates that issued.jsonl does not list. These users lose access at the end of the rotation.")
	return cmd
}

// connectionFlags returns the flags with which the user has selected a host.
func connectionFlags(cmd *cobra.Command) (words []string) {
	for _, name := range []string{"kubeconfig", "context", "server", "socket"} {
		if flag := cmd.Flag(name); flag != nil && flag.Changed {
			words = append(words, "--"+name+"="+flag.Value.String())
		}
	}
	return words
}

// advance performs at most one step, because the changed files must reach all hosts before the next step.
func (r rotation) advance(ctx context.Context, now time.Time) (*authorityChange, error) {
	s, err := pki.ReadSuccession(r.dir, now)
	if err != nil {
		return nil, AuthorityError("rotate the CA", err)
	}
	begins := r.begin && len(s.Old) == 0
	var nodes []corev1.Node
	if r.hostsDone == "" && (!begins || r.managed != nil) {
		nodes, err = r.listNodes(ctx)
		if err != nil {
			return nil, fmt.Errorf("cannot ask the fleet which CAs its hosts use: %w; select a host with --kubeconfig, or use --hosts-done", err)
		}
	}
	if begins {
		s, err = s.Begin(now)
		if err != nil {
			return nil, fmt.Errorf("cannot rotate the CA: %w", err)
		}
		return r.deliverStep(ctx, s, &nodes, true, now)
	}
	change, err := r.deliverStep(ctx, s, &nodes, false, now)
	if err != nil || change.isPending() || (r.hostsDone != "" && r.hostsDone != change.Step) {
		return change, err
	}
	switch change.Step {
	case stepTrust:
		s, err = s.Sign()
	case stepHosts:
		s, err = s.Drop()
	default:
		return change, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot rotate the CA: %w", err)
	}
	return r.deliverStep(ctx, s, &nodes, true, now)
}

func (c *authorityChange) isPending() bool {
	return len(c.Hosts)+len(c.Users) > 0 || c.UnknownUsers || (c.Joined != nil && len(c.Joined.Pending) > 0)
}

// deliverStep is currentStep, after the managed hosts have had time to follow it. It updates nodes.
func (r rotation) deliverStep(ctx context.Context, s pki.Succession, nodes *[]corev1.Node, changed bool, now time.Time) (*authorityChange, error) {
	c, err := r.currentStep(s, *nodes, changed, now)
	if err != nil || r.managed == nil {
		return c, err
	}
	for delivered := ""; delivered != c.Step; { // the step may change when the hosts have followed
		delivered = c.Step
		// Hosts get new certificates only when the users' kubeconfigs accept them.
		if err := r.managed.deliver(ctx, *nodes, deliveryOptions{certify: c.Step != stepTrust && c.Step != stepUsers}); err != nil {
			return nil, err
		}
		err = r.managed.await(ctx, func(list []corev1.Node) (done bool, err error) {
			*nodes = list
			c, err = r.currentStep(s, list, changed, now)
			return err == nil && (c.Step != delivered || len(c.Joined.Pending) == 0), err
		})
		if err != nil {
			return nil, err
		}
		if slices.Index(rotationSteps, c.Step) < slices.Index(rotationSteps, delivered) { // a host has returned; the next call continues
			break
		}
	}
	return c, nil
}

// currentStep returns the current step and its pending hosts and users. nodes is nil if no agent was contacted; then no host is listed.
func (r rotation) currentStep(s pki.Succession, nodes []corev1.Node, changed bool, now time.Time) (*authorityChange, error) {
	c := &authorityChange{
		TypeMeta:  metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "AuthorityChange"},
		Authority: s.New, Old: append([]string{}, s.Old...), Changed: changed, Hosts: []string{}, Users: []string{}, Commands: []string{},
	}
	trusted, err := s.Trusted()
	if err != nil {
		return nil, err
	}
	if r.managed != nil {
		c.Joined = newJoinedProgress()
	}
	if len(s.Old) == 0 {
		c.Step = stepNone
		c.addPending(nodes, isManaged, func(n corev1.Node) bool { return slices.Equal(authoritiesOf(n), trusted) })
		if (changed && c.Joined == nil) || c.isPending() {
			c.Step = stepDrop
		}
		return c, nil
	}
	c.addPending(nodes, isManaged, func(n corev1.Node) bool { return slices.Contains(authoritiesOf(n), s.New) })
	if !s.Signs || c.isPending() { // the new authority signs already if it replaces a lost key
		c.Step = stepTrust
		return c, nil
	}
	if err := r.addUsers(c, s, now); err != nil || c.isPending() {
		c.Step = stepUsers
		return c, err
	}
	c.Step = stepHosts
	if nodes != nil {
		return c, r.addHosts(c, s, nodes)
	}
	hosts, _, err := s.Behind(pki.IssuedHost, now)
	for _, h := range hosts {
		c.Commands = append(c.Commands, h.Command+" --force")
	}
	return c, err
}

func authoritiesOf(n corev1.Node) []string {
	return strings.Split(n.Annotations[pki.AnnotationAuthorities], ",")
}

// addPending lists the hosts that have not completed a step. follows reports whether a host completes it by itself.
func (c *authorityChange) addPending(nodes []corev1.Node, follows, done func(corev1.Node) bool) {
	if c.Joined != nil {
		c.Joined = newJoinedProgress()
	}
	for _, n := range nodes {
		switch {
		case c.Joined != nil && follows(n):
			c.Joined.add(n, done(n))
		case !done(n):
			c.Hosts = append(c.Hosts, n.Name)
		}
	}
}

// addUsers lists the users who have no certificate of the new authority.
func (r rotation) addUsers(c *authorityChange, s pki.Succession, now time.Time) error {
	users, unknown, err := s.Behind(pki.IssuedUser, now)
	for _, u := range users {
		if slices.Contains(r.forget, u.Name) {
			continue
		}
		c.Commands = append(c.Commands, u.Command+" --force")
		if !slices.Contains(c.Users, u.Name) { // a user may have both a kubeconfig and a browser certificate
			c.Users = append(c.Users, u.Name)
		}
	}
	c.UnknownUsers = unknown && !r.forgetUnknown
	return err
}

// addHosts lists the hosts that have no certificate of the new authority, with a command for each whose certificate must be copied and has
// not been issued yet. An unrecorded host keeps its current address and role.
func (r rotation) addHosts(c *authorityChange, s pki.Succession, nodes []corev1.Node) error {
	records, err := pki.ReadIssued(r.dir)
	if err != nil {
		return err
	}
	admitting, present, err := s.Admitting()
	if err != nil {
		return err
	}
	c.addPending(nodes, func(n corev1.Node) bool {
		_, recorded := pki.FindIssued(records, n.Name, n.Annotations[pki.AnnotationManagedKey])
		admitted := slices.Contains(admitting, n.Annotations[pki.AnnotationCertifiedBy]) ||
			(isDown(n) && n.Annotations[pki.AnnotationDoor] != "true") // its authority may have been dropped in an earlier rotation
		return isManaged(n) && (recorded != nil || admitted)
	}, func(n corev1.Node) bool {
		by := n.Annotations[pki.AnnotationCertifiedBy]
		return by == s.New || (by != "" && by == present)
	})
	newest := map[string]pki.IssuedRecord{}
	for _, record := range records {
		if record.Kind == pki.IssuedHost {
			newest[record.Name] = record
		}
	}
	for _, n := range nodes {
		switch record := newest[n.Name]; {
		case !slices.Contains(c.Hosts, n.Name) || record.Authority == c.Authority:
		case strings.HasPrefix(record.Command, "picket pki host"):
			c.Commands = append(c.Commands, record.Command+" --force")
		default:
			c.Commands = append(c.Commands, r.hostCommand(n))
		}
	}
	return nil
}

func (r rotation) hostCommand(n corev1.Node) string {
	address := "ADDRESS"
	if i := slices.IndexFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == corev1.NodeInternalIP }); i >= 0 {
		address = n.Status.Addresses[i].Address
	}
	door := cmp.Or(n.Annotations[pki.AnnotationDoor], "true|false")
	return cli.ShellJoin([]string{"picket", "pki", "host", n.Name, "--address=" + address, "--door=" + door, "--dir=" + r.dir, "--out=" + filepath.Join("hosts", n.Name), "--force"})
}

// maxCommands is how many commands fit on a screen.
const maxCommands = 15

func (r rotation) print(c *authorityChange, out io.Writer) error {
	old, ca := strings.Join(c.Old, ", "), filepath.Join(r.dir, pki.FileCA)
	text := ""
	switch c.Step {
	case stepNone:
		text = fmt.Sprintf("CA %s is the only CA of the fleet. To rotate it, run:\n  %s --begin\n", c.Authority, r.nextCommand())
	case stepTrust:
		text = fmt.Sprintf("%s contains the new CA %s in addition to %s. Copy it to %s on %s.\n", ca, c.Authority, old, path.Join(hostPKI, pki.FileCA), formatPending(c.Hosts))
	case stepUsers:
		text = fmt.Sprintf("CA %s now issues all certificates. These users need new certificates before the hosts do:\n%s", c.Authority, formatList(c.Users))
		if c.UnknownUsers {
			text += fmt.Sprintf("  and any users that %s does not list: when they all have new kubeconfigs, add --forget-unknown\n", filepath.Join(r.dir, pki.FileIssued))
		}
		text += "Issue and distribute their certificates, or use --forget for users who should lose access:\n" + formatList(c.Commands)
	case stepHosts:
		text = fmt.Sprintf("Issue new certificates and copy them to %s on %s:\n%s", hostPKI, formatPending(c.Hosts), formatList(c.Commands))
		switch {
		case len(c.Commands) > 0:
		case len(c.Hosts) > 0:
			text = fmt.Sprintf("The new certificates are issued. Copy them to %s on %s.\n", hostPKI, formatPending(c.Hosts))
		default:
			text += fmt.Sprintf("  picket pki host NAME --address=ADDRESS --door=true|false --dir=%s --out=DIRECTORY --force\n", cli.ShellJoin([]string{r.dir}))
		}
	case stepDrop:
		text = fmt.Sprintf("%s now contains only the new CA %s. Copy it to %s on %s.\n", ca, c.Authority, path.Join(hostPKI, pki.FileCA), formatPending(c.Hosts))
	}
	if c.Joined != nil {
		text = r.describeJoined(c, text)
	} else if pki.HasManagedHosts(r.dir) {
		text += "With --hosts-done, nothing is delivered to the hosts that joined with a token. Also run this step without that flag.\n"
	}
	if c.Step != stepNone {
		if r.hostsDone != "" {
			r.hostsDone = c.Step
		}
		text += fmt.Sprintf("Then continue with:\n  %s\n", r.nextCommand())
	}
	_, err := io.WriteString(out, text)
	return err
}

// describeJoined returns the text of a step for a fleet with managed hosts. offline is the text for the other hosts.
func (r rotation) describeJoined(c *authorityChange, offline string) string {
	text := offline
	switch {
	case c.Step == stepUsers:
		return offline
	case c.Step == stepNone && c.Changed:
		text = fmt.Sprintf("The rotation is complete: CA %s is the only CA of the fleet. Tokens from before the rotation no longer work.\n", c.Authority)
	case c.Step == stepNone:
	case len(c.Hosts) == 0:
		text = map[string]string{
			stepTrust: fmt.Sprintf("The hosts receive the new CA %s in addition to %s.\n", c.Authority, strings.Join(c.Old, ", ")),
			stepHosts: fmt.Sprintf("The hosts receive certificates from CA %s.\n", c.Authority),
			stepDrop:  fmt.Sprintf("The hosts remove all CAs except %s.\n", c.Authority),
		}[c.Step]
	case c.Step == stepHosts:
		text += fmt.Sprintf("If one of these hosts has %s, replace it with %s.\n", pki.FileRenewKey, filepath.Join(r.dir, pki.FileRenewKey))
	}
	return text + c.Joined.String()
}

// nextCommand returns the command line that continues the rotation.
func (r rotation) nextCommand() string {
	words := []string{"picket", "pki", "rotate-ca", "--dir=" + r.dir}
	words = append(words, r.connection...)
	if len(r.forget) > 0 {
		words = append(words, "--forget="+strings.Join(r.forget, ","))
	}
	if r.forgetUnknown {
		words = append(words, "--forget-unknown")
	}
	if r.hostsDone != "" {
		words = append(words, "--hosts-done="+r.hostsDone)
	}
	return cli.ShellJoin(words)
}

func formatPending(hosts []string) string {
	if len(hosts) == 0 {
		return "every host"
	}
	return shortlist.Sentence.WithSuffix("(-o json lists all)").Join(hosts, maxCommands)
}

func formatList(lines []string) string {
	text := ""
	for _, line := range lines[:min(len(lines), maxCommands)] {
		text += "  " + line + "\n"
	}
	if more := len(lines) - maxCommands; more > 0 {
		text += fmt.Sprintf("  and %d more: -o json lists all\n", more)
	}
	return text
}

package pkicmd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/retry"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/statusof"
)

const (
	// followTimeout is how long a command waits for managed hosts.
	followTimeout = time.Minute
	// followPoll is the pause between two lists of the nodes.
	followPoll = time.Second
)

// managedHosts delivers an administrator's directory to the hosts whose files picketd maintains (pki.IsManaged).
type managedHosts struct {
	dir     string
	factory cmdutil.Factory
}

func isManaged(n corev1.Node) bool { return n.Annotations[pki.AnnotationManagedKey] != "" }

func isDown(n corev1.Node) bool {
	ready := statusof.Node(&n, corev1.NodeReady)
	return ready.Status == corev1.ConditionUnknown || ready.Reason == reasons.NodeShutdown
}

func deliverCommand(dir string) string {
	return cli.ShellJoin([]string{"picket", "pki", "deliver", "--dir=" + dir})
}

type deliveryOptions struct {
	certify bool // also deliver renew.key and new certificates; this needs ca.key
	force   bool // deliver even if the doors have the same already
}

// deliver stores the directory's files in the Secret from which the doors serve the managed hosts.
func (m *managedHosts) deliver(ctx context.Context, nodes []corev1.Node, o deliveryOptions) error {
	client, err := m.factory.KubernetesClientSet()
	if err != nil {
		return err
	}
	secrets := client.CoreV1().Secrets(pki.DeliveryNamespace)
	err = retry.RetryOnConflict(retry.DefaultRetry, func() error {
		secret, err := secrets.Get(ctx, pki.DeliveryName, metav1.GetOptions{})
		missing := apierrors.IsNotFound(err)
		if missing {
			secret = &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: pki.DeliveryNamespace, Name: pki.DeliveryName}}
		} else if err != nil {
			return err
		}
		text, err := m.nextDelivery(secret.Data[pki.DeliveryKey], nodes, o)
		if err != nil || text == nil {
			return err
		}
		secret.Data = map[string][]byte{pki.DeliveryKey: text}
		if missing {
			_, err = secrets.Create(ctx, secret, metav1.CreateOptions{})
		} else {
			_, err = secrets.Update(ctx, secret, metav1.UpdateOptions{})
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot deliver the files in %s to the doors: %w\nAfter you fix this, run as an admin, connected to a door:\n  %s", m.dir, err, deliverCommand(m.dir))
	}
	return nil
}

// nextDelivery returns the delivery that follows before, or nil if nothing has changed.
func (m *managedHosts) nextDelivery(before []byte, nodes []corev1.Node, o deliveryOptions) ([]byte, error) {
	var d pki.Delivery
	if json.Unmarshal(before, &d) != nil { // missing or damaged; the directory has everything
		d = pki.Delivery{}
	}
	if err := d.ReadFiles(m.dir); err != nil {
		return nil, err
	}
	if err := m.checkDoors(&d, nodes); err != nil {
		return nil, err
	}
	if o.certify {
		keys := map[string]string{}
		for _, n := range nodes {
			if isManaged(n) {
				keys[n.Name] = n.Annotations[pki.AnnotationManagedKey]
			}
		}
		if err := d.Certify(m.dir, keys, time.Now()); err != nil {
			return nil, err
		}
	}
	if text, err := json.Marshal(d); err != nil || (!o.force && bytes.Equal(text, before)) {
		return nil, err
	}
	d.Time = slices.MaxFunc([]time.Time{time.Now(), d.Time.Add(time.Millisecond)}, time.Time.Compare).UTC()
	return json.Marshal(d)
}

// checkDoors refuses the directory of another fleet, and an outdated copy.
func (m *managedHosts) checkDoors(d *pki.Delivery, nodes []corev1.Node) error {
	var strangers []string
	for _, n := range nodes {
		if n.Annotations[pki.AnnotationDoor] != "true" || isDown(n) {
			continue
		}
		if d.Reaches(authoritiesOf(n)) {
			return nil
		}
		strangers = append(strangers, n.Name)
	}
	return fmt.Errorf("the %s of the doors (%s) is not linked to %s by a signed CA rotation: use the fleet's current CA directory, or, if ca.key was lost, copy that file to every host",
		pki.FileCA, strings.Join(strangers, ", "), filepath.Join(m.dir, pki.FileCA))
}

// await calls done with the nodes until it returns true, or for followTimeout.
func (m *managedHosts) await(ctx context.Context, done func([]corev1.Node) (bool, error)) error {
	end := time.Now().Add(followTimeout)
	return wait.PollUntilContextCancel(ctx, followPoll, true, func(ctx context.Context) (bool, error) {
		nodes, err := cli.ListNodes(ctx, m.factory)
		if err != nil {
			return false, fmt.Errorf("the doors have the files, but the hosts cannot be listed: %w", err)
		}
		ok, err := done(nodes)
		return ok || time.Now().After(end), err
	})
}

// joinedProgress shows how far the managed hosts have followed a step.
type joinedProgress struct {
	Followed int      `json:"followed"`
	Pending  []string `json:"pending"` // reachable, and not done
	Down     []string `json:"down"`    // they follow when they return
}

func newJoinedProgress() *joinedProgress {
	return &joinedProgress{Pending: []string{}, Down: []string{}}
}

func (p *joinedProgress) add(n corev1.Node, done bool) {
	switch {
	case done:
		p.Followed++
	case isDown(n):
		p.Down = append(p.Down, n.Name)
	default:
		p.Pending = append(p.Pending, n.Name)
	}
}

func (p *joinedProgress) String() string {
	text := fmt.Sprintf("Hosts that joined with a token: %d of %d updated.\n", p.Followed, p.Followed+len(p.Pending)+len(p.Down))
	if len(p.Down) > 0 {
		text += fmt.Sprintf("These hosts are down and will be updated when they return: %s.\n", formatPending(p.Down))
	}
	if len(p.Pending) > 0 {
		text += fmt.Sprintf("Wait for %s to be updated. picket status shows the cause of the delay.\n", formatPending(p.Pending))
	}
	return text
}

func newPKIDeliver(f cmdutil.Factory, out io.Writer) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:                   "deliver --dir=DIRECTORY",
		DisableFlagsInUseLine: true,
		Short:                 "Send the current certificates and keys to hosts that joined with a token",
		Long: templates.LongDesc(`
			Send the current ca.crt, gossip.keys and renew.key to the hosts that joined with a token, and to the host that ran picket
			init.

			rotate-ca and gossip-key do this automatically. Run this command after picket pki renewer, after a failed delivery, and
			after you restore a backup that is older than the last rotation.

			The command requires the admin role and a connection to a door. It does not change hosts whose certificates you copied
			yourself.`),
		Example: templates.Examples(`
			# Extend the renewal CA, and send it to the hosts
			picket pki renewer --dir=picket-fleet
			picket pki deliver --dir=picket-fleet --kubeconfig=ana.kubeconfig`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := pki.ReadSuccession(dir, time.Now())
			if err != nil {
				return AuthorityError("deliver the keys", err)
			}
			m := &managedHosts{dir: dir, factory: f}
			nodes, err := cli.ListNodes(cmd.Context(), f)
			if err == nil {
				err = m.deliver(cmd.Context(), nodes, deliveryOptions{certify: len(s.Old) == 0, force: true})
			}
			if err == nil {
				_, err = fmt.Fprintln(out, "Delivered the files to the doors. picket status lists the hosts that have not applied them.")
			}
			return err
		},
	}
	requireDirectory(cmd, &dir, "dir", "Directory of the fleet's CA.")
	return cmd
}

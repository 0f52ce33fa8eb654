package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/picketd/picket/scripts/lab"
)

// showExamples applies the examples through one host, and prints the result through another.
func showExamples(ctx context.Context, p workspace) error {
	l, err := lab.Open(p.dir)
	if err != nil {
		return err
	}
	one, other := l.Hosts[0], l.Hosts[min(1, len(l.Hosts)-1)]
	fmt.Println("The hosts have no internet access. The busybox image is built from this machine's static busybox and served by a local registry.")
	fmt.Println()
	if err := runSteps(ctx, one, [][]string{
		{"apply", "-f", filepath.Join("configs", "examples")},
		{"rollout", "status", "daemonset/hello", "--timeout=90s"},
		{"rollout", "status", "daemonset/disk-report", "--timeout=90s"},
	}); err != nil {
		return err
	}
	if err := runSteps(ctx, other, [][]string{
		{"get", "nodes", "-o", "wide"},
		{"get", "daemonsets"},
		{"get", "pods", "-o", "wide"},
	}); err != nil {
		return err
	}
	// A pod that is on a third host, unless the user's taints and cuts leave none there.
	for i := len(l.Hosts) - 1; i >= 0; i-- {
		pod, err := podOn(ctx, other, l.Hosts[i])
		if err != nil {
			return err
		}
		if pod != "" {
			err := runSteps(ctx, other, [][]string{{"logs", pod, "--tail=3"}})
			p.printNextSteps(l, pod)
			return err
		}
	}
	p.printNextSteps(l, "")
	return nil
}

// runSteps prints and runs picket commands on one host.
func runSteps(ctx context.Context, h *lab.Host, list [][]string) error {
	for _, args := range list {
		fmt.Printf("%s$ picket %s\n", h.Name, strings.Join(args, " "))
		cmd := h.Picket(ctx, args...)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("picket %s: %w (the agent's log is %s)", strings.Join(args, " "), err, h.LogFile())
		}
		fmt.Println()
	}
	return nil
}

// podOn asks one host for the name of the hello pod on another host; "" if there is none.
func podOn(ctx context.Context, asked, h *lab.Host) (string, error) {
	out, err := asked.Picket(ctx, "get", "pods", "-l", "app=hello", "--field-selector=spec.nodeName="+h.Name, "-o", "jsonpath={.items[*].metadata.name}").Output()
	if err != nil {
		return "", fmt.Errorf("cannot ask %s for the pods on %s: %w", asked.Name, h.Name, err)
	}
	pod, _, _ := strings.Cut(string(out), " ")
	return pod, nil
}

// printNextSteps suggests commands to the user. pod is a hello pod, or "".
func (p workspace) printNextSteps(l *lab.Lab, pod string) {
	one, last := l.Hosts[0], l.Hosts[len(l.Hosts)-1]
	fmt.Printf("Try these commands next (most work as in kubectl):\n  export PICKET_SOCKET=%s PATH=%s:$PATH\n", one.Socket, p.binDir())
	if pod == "" {
		fmt.Println("  picket apply -f configs/examples && picket get nodes,daemonsets,pods -o wide")
	} else {
		fmt.Printf(`  picket describe daemonset hello
  picket logs -f %[1]s
  picket exec -it %[1]s -- sh
  picket set image daemonset/hello hello=busybox:latest && picket rollout status daemonset/hello
  picket label node %[3]s disktype=ssd && picket get pods -o wide    # disk-report starts there
  picket taint node %[2]s dedicated=storage:NoExecute && picket get pods -o wide    # hello is evicted there; disk-report tolerates the taint
`, pod, last.Name, l.Hosts[1%len(l.Hosts)].Name)
	}
	fmt.Printf(`kubectl works too: kubectl --kubeconfig %[1]s get pods -o wide
Simulate a failure, and watch the result with picket status:
  go run ./scripts/run kill %[2]s      # kill the agent
  go run ./scripts/run crash %[2]s     # cut the power; "boot %[2]s" starts the host again
  go run ./scripts/run cut %[2]s       # disconnect the network; "heal" reconnects it
  nsenter --net=%[3]s ip addr
Each host has a directory, such as %[4]s, with picketd.log, picketd.yaml, images (for image archives) and manifests.d.
To stop the fleet, run: make fleet-down
`, one.Kubeconfig, last.Name, last.Namespace, last.Dir)
}

package main

import (
	"fmt"

	"github.com/picketd/picket/scripts/lab"
)

const emptyFleetHints = `  picket status
  picket apply -f configs/examples && picket get nodes,daemonsets,pods -o wide
`

// exampleHints returns commands for a fleet that runs the examples.
func exampleHints(l *lab.Lab) string {
	second := l.Hosts[1%len(l.Hosts)]
	last := l.Hosts[len(l.Hosts)-1]
	return fmt.Sprintf(`  picket status          # the problems of all hosts
  picket why ds/hello    # what each host runs, and why
  picket dashboard       # the same in a browser; Ctrl-C ends it
  picket describe ds/hello
  picket logs -f ds/hello
  picket exec -it ds/hello -- sh
  picket set image ds/hello hello=busybox:latest && picket rollout status ds/hello
  picket label node %s disktype=ssd && picket get pods -o wide    # disk-report starts there
  picket taint node %s dedicated=storage:NoExecute && picket get pods -o wide    # evicts hello, but not disk-report
`, second.Name, last.Name)
}

// printHints suggests commands to the user. Each indented line is a command.
func printHints(l *lab.Lab, commands string) {
	first := l.Hosts[0]
	last := l.Hosts[len(l.Hosts)-1]
	fmt.Println("Try these commands next (most work as in kubectl):")
	fmt.Printf("  export PICKET_SOCKET=%s PATH=\"$PWD/bin:$PATH\"\n%s", first.Socket, commands)
	fmt.Printf(`  kubectl --kubeconfig %[1]s/%[2]s/kubeconfig get pods -o wide    # if you have kubectl
  %[4]snsenter --net=%[1]s/net/%[3]s ip addr
Simulate a failure, and watch the result with picket status:
  bin/lab kill %[3]s     # kill the agent
  bin/lab crash %[3]s    # cut the power; "bin/lab boot %[3]s" starts the host again
  bin/lab cut %[3]s      # disconnect the network; "bin/lab heal" reconnects it
Each host has a directory, such as %[1]s/%[3]s, with picketd.log, picketd.yaml, images (for archives) and manifests.d.
This fleet has no join tokens. To try joining, run "make package", and follow docs/tutorials/three-hosts.md on test servers.
Remove the fleet when you are done:
  %[4]smake fleet-down
`, fleetLink, first.Name, last.Name, sudoPrefix())
}

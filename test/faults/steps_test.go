//go:build realhost

package faults

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
)

// The steps in this file act on the affected host, and paths are relative to its directory.

// revert undoes the firewall rules and the changes of files that the row has made.
func revert(f *fleet) {
	for _, undo := range slices.Backward(f.undo) {
		undo()
	}
	f.undo = nil
}

// picket runs a command on the first door.
func picket(args ...string) step { return func(f *fleet) { f.Run(f.Hosts[0], "", args...) } }

// Processes

func start(f *fleet)    { f.Must(f.affected.Start(f.T.Context())) }
func stop(f *fleet)     { f.Must(f.affected.Stop()) }
func restart(f *fleet)  { f.Must(f.affected.Restart(f.T.Context())) }
func kill(f *fleet)     { f.Must(f.affected.Kill()) }
func crash(f *fleet)    { f.Must(f.affected.Crash()) }
func powerOff(f *fleet) { f.Must(f.affected.PowerOff(f.T.Context())) }

// startInVain starts a picketd that must refuse to run.
func startInVain(f *fleet) {
	if f.affected.Start(f.T.Context()) == nil {
		f.T.Fatal("picketd has started")
	}
}

func signal(s syscall.Signal) step {
	return func(f *fleet) {
		pid := f.affected.PID()
		if pid == 0 {
			f.T.Fatal("picketd is not running")
		}
		f.Must(syscall.Kill(pid, s))
	}
}

// Network

// usePodAPIAddress gives an interface of the affected host an address, so that the API for pods cannot have it.
func usePodAPIAddress(address string) step {
	return func(f *fleet) { f.Must(f.affected.Run("ip", "address", "add", address+"/32", "dev", "eth0")) }
}

// giveRanges gives every host a pod range.
func giveRanges(f *fleet) {
	f.apply("{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: pods}, spec: {ipv4: 10.244.0.0/16, perNodeHostBits: 8}}")
	for _, h := range f.Hosts {
		f.awaitOutput(h, "10.244.", "get", "node", h.Name, "-o", "jsonpath={.spec.podCIDR}")
	}
}

var replaceWeb = steps(picket("rollout", "restart", "ds/web"), picket("rollout", "status", "ds/web"))

// overlapRanges adds or deletes an address whose subnet contains all pod ranges.
func overlapRanges(verb string) step {
	return func(f *fleet) { f.Must(f.affected.Run("ip", "address", verb, "10.244.255.254/16", "dev", "eth0")) }
}

// firewall inserts iptables rules.
func firewall(rules ...string) step {
	return func(f *fleet) {
		for _, rule := range rules {
			iptables := func(verb string) {
				f.Must(f.affected.Run("iptables", append([]string{"--wait", verb}, strings.Fields(rule)...)...))
			}
			iptables("-I")
			f.undo = append(f.undo, func() { iptables("-D") })
		}
	}
}

// inbound and outbound return the rules that drop packets to a port of the host, and to that port of other hosts.
func inbound(protocol string, port int) string {
	return fmt.Sprintf("INPUT -i eth0 -p %s --dport %d -j DROP", protocol, port)
}

func outbound(protocol string, port int) string {
	return fmt.Sprintf("OUTPUT -o eth0 -p %s --dport %d -j DROP", protocol, port)
}

// block drops a port in both directions.
func block(protocol string, port int) step {
	return firewall(inbound(protocol, port), outbound(protocol, port))
}

func isolate(f *fleet) { f.Must(f.Isolate(f.affected)) }
func heal(f *fleet)    { f.Must(f.Heal()) }

// listen occupies a TCP port of the host, as another program would.
func listen(port int) step {
	return func(f *fleet) {
		f.Must(f.affected.Inside(func() error {
			l, err := net.Listen("tcp", fmt.Sprintf(":%d", port))
			if err == nil {
				f.undo = append(f.undo, func() { l.Close() })
				f.T.Cleanup(func() { l.Close() })
			}
			return err
		}))
	}
}

// missingDefaultRuntime gives containerd a default runtime whose program does not exist.
func missingDefaultRuntime(f *fleet) {
	config, err := os.ReadFile(f.path("c/config.toml"))
	f.Must(err)
	write("c/config.toml", string(config)+fmt.Sprintf(`
[plugins."io.containerd.grpc.v1.cri".containerd]
  default_runtime_name = "gpu"
  runtimes.gpu = {runtime_type = "io.containerd.runc.v2", options = {BinaryName = %q}}
`, f.path("gpu-runtime")))(f)
	f.Must(f.affected.RestartContainerd(f.T.Context()))
}

func installDefaultRuntime(f *fleet) {
	f.Must(os.WriteFile(f.path("gpu-runtime"), []byte("#!/bin/sh\nexec runc \"$@\"\n"), 0o700))
}

// Files

// write creates or replaces a file.
func write(name, content string) step {
	return func(f *fleet) {
		f.remember(name)
		f.Must(os.MkdirAll(filepath.Dir(f.path(name)), 0o755))
		f.Must(os.WriteFile(f.path(name), []byte(content), 0o600))
	}
}

func remove(name string) step {
	return func(f *fleet) {
		f.remember(name)
		f.Must(os.Remove(f.path(name)))
	}
}

// remember makes revert restore a file as it is now.
func (f *fleet) remember(name string) {
	content, err := os.ReadFile(f.path(name))
	if errors.Is(err, os.ErrNotExist) {
		f.undo = append(f.undo, func() { f.Must(os.RemoveAll(f.path(name))) })
		return
	}
	f.Must(err)
	f.undo = append(f.undo, func() { f.Must(os.WriteFile(f.path(name), content, 0o600)) })
}

// configure sets a key of picketd.yaml.
func configure(key string, value any) step {
	return func(f *fleet) {
		f.remember("picketd.yaml")
		f.Must(f.affected.Configure(func(config map[string]any) { config[key] = value }))
	}
}

// certify installs a new certificate. A validity of 0 is the default one.
func certify(validity time.Duration) step {
	return func(f *fleet) { f.Must(f.affected.Certify(func(h *pki.Host) { h.Validity = validity })) }
}

// foreignGossipKeys installs the gossip keys of another fleet.
func foreignGossipKeys(f *fleet) {
	keys, err := pki.FirstGossipKey(f.T.TempDir(), time.Now())
	f.Must(err)
	write("pki/gossip.keys", string(keys.Text()))(f)
}

// Disks

// ownDisk returns the layout with a small tmpfs in the place of a directory.
func (l layout) ownDisk(dir string) layout {
	l.beforeStart = func(f *fleet) {
		f.Must(os.MkdirAll(f.path(dir), 0o700))
		f.Must(unix.Mount("picket-lab", f.path(dir), "tmpfs", 0, "mode=700,size=64m,nr_inodes=2000"))
	}
	return l
}

// fill takes all free space of a directory from ownDisk.
func fill(dir string) step {
	return exhaust(dir, make([]byte, 1<<20))
}

// useAllInodes takes all free inodes of a directory from ownDisk.
func useAllInodes(dir string) step { return exhaust(dir, nil) }

// exhaust writes files until the file system refuses one.
func exhaust(dir string, content []byte) step {
	return func(f *fleet) {
		ballast := filepath.Join(dir, "ballast")
		f.remember(ballast)
		err := os.Mkdir(f.path(ballast), 0o700)
		for i := 0; err == nil && i < 2000; i++ {
			if i == 100 && content != nil {
				break // this is not the small disk
			}
			err = os.WriteFile(filepath.Join(f.path(ballast), fmt.Sprint(i)), content, 0o600)
		}
		if !errors.Is(err, unix.ENOSPC) {
			f.T.Fatalf("%s is not full: %v", dir, err)
		}
	}
}

// remount changes the flags of a directory from ownDisk. No file may be open for writing if it becomes read-only.
func remount(dir string, flags uintptr) step {
	return func(f *fleet) { f.Must(unix.Mount("", f.path(dir), "", unix.MS_REMOUNT|flags, "")) }
}

// openForAll lets all users read a directory from ownDisk, and makes it read-only while picketd cannot close it.
func openForAll(dir string) step {
	return func(f *fleet) {
		stop(f)
		f.Must(os.Chmod(f.path(dir), 0o755))
		remount(dir, unix.MS_RDONLY)(f)
		start(f)
	}
}

// mountDataDisk mounts an ext4 image at dataDir, as a boot does. The first call creates the image.
func mountDataDisk(f *fleet) {
	image := f.path("data.img")
	if _, err := os.Stat(image); err != nil {
		f.Must(os.Mkdir(f.affected.DataDir(), 0o700))
		f.Must(f.affected.Run("mkfs.ext4", "-q", image, "64M"))
	} else {
		// A mount namespace that another test has created meanwhile keeps the old file system alive, and mount would return to it.
		f.Must(f.affected.Run("cp", image, image+".copy"))
		f.Must(os.Rename(image+".copy", image))
	}
	f.Must(f.affected.Run("mount", "-o", "loop", image, f.affected.DataDir()))
}

// abortDataDisk makes the disk of mountDataDisk refuse all writes, as ext4 does after an I/O error.
func abortDataDisk(f *fleet) {
	f.Must(f.affected.Run("mount", "-o", "remount,abort", f.affected.DataDir()))
}

// freezeDataDisk makes all writes to the disk of mountDataDisk wait.
func freezeDataDisk(f *fleet) {
	thaw := func() { _ = f.affected.Run("fsfreeze", "--unfreeze", f.affected.DataDir()) } // the second call fails
	f.T.Cleanup(thaw)
	f.Must(f.affected.Run("fsfreeze", "--freeze", f.affected.DataDir()))
	f.undo = append(f.undo, thaw)
}

// hang covers a directory with a FUSE file system whose server never answers, so that even stat waits. It needs layout.privateMounts.
func hang(dir string) step {
	return func(f *fleet) {
		server, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
		f.Must(err)
		f.T.Cleanup(func() { server.Close() })
		inside := func(args ...string) *exec.Cmd {
			return exec.Command("nsenter", append([]string{"--mount", "--target", fmt.Sprint(f.affected.PID())}, args...)...)
		}
		mount := inside("mount", "-nci", "-t", "fuse", "-o", "fd=3,rootmode=40000,user_id=0,group_id=0", "hang", f.path(dir))
		mount.ExtraFiles = []*os.File{server}
		f.Must(mount.Run())
		f.undo = append(f.undo, func() { f.Must(errors.Join(server.Close(), inside("umount", "-ncl", f.path(dir)).Run())) })
	}
}

// Fleets

// takeName starts the last host with the name and a certificate of the affected host.
func takeName(f *fleet) {
	twin := f.Hosts[len(f.Hosts)-1]
	f.Must(twin.Certify(func(h *pki.Host) { h.Node = f.affected.Name }))
	f.Must(twin.Configure(func(config map[string]any) { config["node.name"] = f.affected.Name }))
	f.Must(twin.Start(f.T.Context()))
	f.undo = append(f.undo, func() {
		f.Must(twin.Crash())
		f.Must(f.affected.Certify(nil)) // the fleet refuses a certificate that is older than the twin's
	})
}

// setColour writes a value of the ConfigMap colour through a host.
func (f *fleet) setColour(h *lab.Host, value string) {
	f.Run(h, "", "patch", "configmap", "colour", "-p", fmt.Sprintf(`{"data":{"colour":%q}}`, value))
}

func createColour(f *fleet) {
	f.Run(f.affected, "", "create", "configmap", "colour", "--from-literal=colour=red")
	f.awaitOutput(f.witness, "colour", "get", "configmap", "colour")
}

// writeOnBothSides changes the ConfigMap colour on both sides of a partition, and ends the partition.
func writeOnBothSides(f *fleet) {
	isolate(f)
	f.setColour(f.affected, "green")
	f.setColour(f.witness, "blue")
	heal(f)
}

func createServiceRange(f *fleet) {
	f.apply("{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: services}, spec: {cidrs: [10.96.0.0/16]}}")
	for _, h := range f.Hosts {
		f.awaitOutput(h, "10.96.0.0/16", "get", "servicecidrs")
	}
}

func createService(trafficPolicy string) step {
	return func(f *fleet) {
		f.apply("{apiVersion: v1, kind: Service, metadata: {name: web}, " +
			"spec: {selector: {app: web}, ports: [{port: 80}], internalTrafficPolicy: " + trafficPolicy + "}}")
	}
}

// requestAddressOnBothSides creates two Services with one address during a partition. Their label means that they need no kube-proxy.
func requestAddressOnBothSides(f *fleet) {
	isolate(f)
	for name, h := range map[string]*lab.Host{"a": f.affected, "b": f.witness} {
		_, err := f.Try(h, "{apiVersion: v1, kind: Service, metadata: {name: "+name+", labels: {service.kubernetes.io/service-proxy-name: other}}, "+
			"spec: {clusterIP: 10.96.0.10, ports: [{port: 80}]}}", "apply", "-f", "-")
		f.Must(err)
	}
	heal(f)
}

// runPrintedPatch runs the `picket patch` that the status prints for a lost write.
func runPrintedPatch(f *fleet) {
	s := f.status(f.witness)
	printed := regexp.MustCompile(`picket (patch [^'\n]*)'([^']*)'`).FindStringSubmatch(s.text)
	if printed == nil {
		f.T.Fatalf("want a picket patch; got %s", s)
	}
	f.Run(f.witness, "", append(strings.Fields(printed[1]), printed[2])...)
}

// cutOffSeeds separates the two seeds from the other hosts.
func cutOffSeeds(f *fleet) { f.Must(f.Partition(f.Hosts[:2], f.Hosts[2:])) }

// emptySeeds takes both seeds down, and starts them again with an empty dataDir.
func emptySeeds(takeDown func(*lab.Host) error) step {
	return func(f *fleet) {
		for _, h := range f.Hosts[:2] {
			f.Must(takeDown(h))
			f.Must(os.Rename(h.DataDir(), h.DataDir()+".lost"))
		}
		for _, h := range f.Hosts[:2] {
			f.Must(h.Start(f.T.Context()))
		}
	}
}

// awaitOneFleet waits until the running hosts are a healthy fleet again.
func awaitOneFleet(f *fleet) { f.awaitHealth("after the change", within) }

// Pod ranges

func clusterCIDR(name, ipv4 string) step {
	return func(f *fleet) {
		f.apply("{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: " + name + "}, spec: {perNodeHostBits: 8, ipv4: " + ipv4 + "}}")
	}
}

// moveWebToRanges replaces the pods that started before their hosts had a range.
func moveWebToRanges(f *fleet) {
	f.awaitOutput(f.affected, `PodCIDR: +10\.245\.`, "describe", "node", f.affected.Name)
	f.Run(f.Hosts[0], "", "rollout", "restart", "ds/web")
	f.Run(f.Hosts[0], "", "rollout", "status", "ds/web")
}

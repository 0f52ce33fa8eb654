// Command compare measures picket, Docker Swarm, Nomad and Kubernetes on three hosts each, and prints the table of docs/measurements.md,
// which also describes the method. It fails unless picket is ahead in update time, update gap, restart time and memory per host.
// A tie, in which the ranges of two systems overlap, is not ahead.
// Run it with make compare. It needs root and cgroup v1. With -pods, it compares the containers of picket and of a kubelet instead,
// and with -docker those of picket and of Docker.
//
// Every host is a set of namespaces with a read-only view of this machine's root file system and no route out. All hosts exit with this
// process.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
)

const picketName = "picket"

// contender is a system in one configuration.
type contender struct {
	id        string
	name      string   // of its column
	agent     []string // the programs that count as its agent; the first prints the version
	only      []string // the groups of rows, if the others come from another configuration of the system
	newSystem func() system
}

var contenders = []contender{
	{id: "picket", name: picketName, agent: []string{"picketd", "picket-logger"}, newSystem: func() system { return new(picket) }},
	{id: "swarm", name: "Swarm", agent: []string{"dockerd"}, newSystem: func() system { return &swarm{hostNetwork: true} }},
	{id: "swarm-bridge", name: "Swarm", agent: []string{"dockerd"}, only: []string{groupUpdate, groupBad}, newSystem: func() system { return new(swarm) }},
	{id: "nomad", name: "Nomad", agent: []string{"nomad"}, newSystem: func() system { return new(nomad) }},
	{id: "kubernetes", name: "Kubernetes", agent: []string{"kubelet"}, newSystem: func() system { return new(kubernetes) }},
}

type options struct {
	contenders []contender
	rows       []string
	rounds     int
	idle       time.Duration
	path       string // $PATH on the machines
	dir        string // for all files of the run
	images     images

	pods         bool // compare pods instead of measuring
	docker       bool // compare with docker run and docker compose instead of measuring
	published    string
	manifests    []string
	charts, helm string
}

func main() {
	log.SetFlags(log.Ltime)
	var err error
	if len(os.Args) == 4 && os.Args[1] == bootCommand {
		err = boot(os.Args[2], os.Args[3])
	} else {
		err = run()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func parseFlags() (o options, err error) {
	var ids []string
	for _, c := range contenders {
		ids = append(ids, c.id)
	}
	groups := []string{groupCreate, groupUpdate, groupRestart, groupBad, groupOutput, groupLost, groupIdle}
	systems := flag.String("systems", strings.Join(ids, ","), "the systems to measure")
	rows := flag.String("rows", strings.Join(groups, ","), "the groups of rows to measure")
	bin := flag.String("bin", "bin", "the directory of picket's programs")
	peers := flag.String("peers", "", "the directory of Nomad, Kubernetes and etcd, which scripts/compare/install prints")
	flag.IntVar(&o.rounds, "rounds", 3, "how often each time is measured")
	flag.DurationVar(&o.idle, "idle", 100*time.Second, "how long the ten daemons run before their memory is measured")
	flag.BoolVar(&o.pods, "pods", false, "compare what containers get from picket and from a kubelet; the arguments are further manifests")
	flag.BoolVar(&o.docker, "docker", false, "compare what containers get from picket create daemonset and from Docker")
	flag.StringVar(&o.published, "published", "", "with -docker: a directory with a run.sh or compose.yaml in each subdirectory")
	flag.StringVar(&o.charts, "charts", "", "with -pods: a directory of unpacked charts, each under its name")
	flag.StringVar(&o.helm, "helm", "helm", "with -charts: the path of Helm")
	flag.Parse()
	o.manifests = flag.Args()
	if o.rounds < 1 || o.idle <= 0 || (flag.NArg() > 0 && !o.pods) {
		return o, errors.New("-rounds and -idle must be positive, and only -pods takes arguments")
	}
	selected, systemsErr := parseList("-systems", *systems, ids)
	o.contenders = slices.DeleteFunc(slices.Clone(contenders), func(c contender) bool { return !slices.Contains(selected, c.id) })
	o.rows, err = parseList("-rows", *rows, groups)
	binDir, binErr := filepath.Abs(*bin)
	peersDir, peersErr := filepath.Abs(*peers)
	o.path = binDir + ":" + peersDir + ":/usr/sbin:/usr/bin:/sbin:/bin"
	if peersErr == nil {
		var packages string
		packages, peersErr = runtimetest.DebianDir()
		o.path += ":" + packages + "/usr/sbin:" + packages + "/usr/bin"
	}
	return o, errors.Join(systemsErr, err, binErr, peersErr)
}

func parseList(name, list string, valid []string) ([]string, error) {
	items := strings.Split(list, ",")
	for _, item := range items {
		if !slices.Contains(valid, item) {
			return nil, fmt.Errorf("%s: unknown name %q; choose from %s", name, item, strings.Join(valid, ","))
		}
	}
	return items, nil
}

func (o options) wants(groups ...string) bool {
	return slices.ContainsFunc(groups, func(group string) bool { return slices.Contains(o.rows, group) })
}

func run() (err error) {
	o, err := parseFlags()
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("the comparison needs root")
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	o.dir, err = os.MkdirTemp("/tmp", "picket-compare-")
	if err != nil { // not $TMPDIR, which may be a directory that machines hide
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()
	program := "runtime/runtimetest/probe"
	if o.pods || o.docker {
		program = "scripts/compare/inspect"
	}
	o.images, err = buildImages(o, program)
	if err != nil {
		return err
	}
	if o.docker {
		return compareDocker(ctx, o)
	}
	if o.pods {
		return comparePods(ctx, o)
	}
	c := comparison{options: o, versions: map[string]string{}}
	if err := errors.Join(c.measure(ctx), context.Cause(ctx)); err != nil {
		return err
	}
	fmt.Println()
	c.results.print(os.Stdout, c.columns, c.versions)
	fmt.Println()
	return c.results.verdict(os.Stdout, c.columns)
}

// comparison is one run.
type comparison struct {
	options
	results  results
	columns  []string
	versions map[string]string
}

// turn is one round of one contender.
type turn struct {
	contender
	round int
}

// alternate gives each contender a round before any has its next round, so that a change of the machine's speed affects all of them.
func alternate(list []contender, rounds int) (turns []turn) {
	for round := range rounds {
		for _, one := range list {
			turns = append(turns, turn{one, round})
		}
	}
	return turns
}

// measure times each round on a new fleet, while no other system runs. Then it starts new fleets of all systems together, for the rows
// that only take waiting.
func (c *comparison) measure(ctx context.Context) error {
	if c.wants(groupCreate, groupUpdate, groupRestart, groupBad, groupOutput) {
		for _, t := range alternate(c.contenders, c.rounds) {
			log.Printf("%s: round %d of %d", t.id, t.round+1, c.rounds)
			err := c.withFleets(ctx, []contender{t.contender}, func(f *fleet) error { return measureRound(ctx, f, t.round, c.options, &c.results) })
			if err != nil {
				return err
			}
		}
	}
	if !c.wants(groupLost, groupIdle) {
		return nil
	}
	return c.withFleets(ctx, slices.DeleteFunc(slices.Clone(c.contenders), func(one contender) bool { return one.only != nil }),
		func(f *fleet) error { return f.createIdleDaemons(ctx) },
		func(f *fleet) error { return f.measureWaiting(ctx, c.options, &c.results) })
}

// withFleets starts a fleet for each contender, runs each step on all fleets at once, and stops the fleets.
func (c *comparison) withFleets(ctx context.Context, list []contender, steps ...func(*fleet) error) (err error) {
	var fleets []*fleet
	defer func() { err = errors.Join(err, each(fleets, (*fleet).close)) }()
	for _, one := range list {
		log.Printf("%s: starting", one.id)
		f, err := startFleet(ctx, one, c.options)
		fleets = append(fleets, f)
		if err == nil {
			err = c.addColumn(ctx, f)
		}
		if err != nil {
			return f.explain(ctx, err)
		}
		log.Printf("%s: ready", one.id)
	}
	for _, step := range steps {
		if err := each(fleets, func(f *fleet) error { return f.explain(ctx, step(f)) }); err != nil {
			return err
		}
	}
	return nil
}

var versionNumber = regexp.MustCompile(`\d+\.\d+\.\d+`)

func (c *comparison) addColumn(ctx context.Context, f *fleet) error {
	if slices.Contains(c.columns, f.name) {
		return nil
	}
	c.columns = append(c.columns, f.name)
	if f.name == picketName { // its version is that of the page
		return nil
	}
	out, err := f.hosts[0].run(ctx, f.agent[0], "--version")
	c.versions[f.name] = versionNumber.FindString(out)
	return err
}

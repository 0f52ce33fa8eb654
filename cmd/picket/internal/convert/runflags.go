package convert

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/cli/opts"
	"github.com/spf13/pflag"

	"github.com/picketd/picket/internal/spec/dockerlike"
)

// RunLine is a command line of docker run, as a compose service.
type RunLine struct {
	source
	service types.ServiceConfig

	origins origins
	flags   *pflag.FlagSet
	keys    map[string]string // the compose key of each flag that is converted
	errs    []string          // of the flags, which are reported together with those of the conversion
}

// dockerRun matches the beginning of a line that was pasted with its command.
var dockerRun = regexp.MustCompile(`^(sudo\s)?(docker|podman)\s(container\s)?run\s`)

// Convert converts the command line.
func (l *RunLine) Convert(o Options) (*Result, error) {
	r := newResult(o, l.origins)
	for _, text := range l.errs {
		r.fail("%s", text)
	}
	r.findConfidentialFiles(l.project, []types.ServiceConfig{l.service})
	r.addService(l.source, l.service)
	return r, r.finish()
}

// ParseRunLine parses NAME and what follows it. own has picket's flags, which Docker's flags of the same name hide.
func ParseRunLine(args []string, own *pflag.FlagSet) (*RunLine, error) {
	if len(args) == 0 || dockerRun.MatchString(strings.Join(args, " ")) {
		return nil, errors.New("the NAME of the DaemonSet comes first, or else --from-compose")
	}
	l := newRunLine(args[0])
	own.VisitAll(l.addOwnFlag)
	err := l.flags.Parse(args[1:])
	if pasted := dockerRun.FindString(strings.Join(l.flags.Args(), " ")); err == nil && pasted != "" {
		err = l.flags.Parse(l.flags.Args()[len(strings.Fields(pasted)):])
	}
	if err != nil {
		return nil, err
	}
	if l.flags.NArg() == 0 {
		return nil, errors.New("an IMAGE is required after NAME")
	}
	l.service.Image, l.service.Command = l.flags.Arg(0), l.flags.Args()[1:]
	if i := slices.IndexFunc(l.service.Command, misplacedFlag.MatchString); i >= 0 && l.flags.ArgsLenAtDash() != 0 {
		return nil, fmt.Errorf("%s comes after the image, so the container would get it. Move it before the image, or put -- before the image", l.service.Command[i])
	}
	return l, nil
}

// misplacedFlag matches the flags that would otherwise start a daemon on hosts where the user wants none.
var misplacedFlag = regexp.MustCompile(`^--(dry-run=(client|server)$|node-selector(=|$))`)

func (l *RunLine) addOwnFlag(flag *pflag.Flag) {
	if l.flags.Lookup(flag.Name) != nil || flag.Name == "v" {
		return
	}
	if flag.Shorthand != "" && l.flags.ShorthandLookup(flag.Shorthand) != nil {
		long := *flag
		long.Shorthand, flag = "", &long
	}
	l.flags.AddFlag(flag)
}

func newRunLine(name string) *RunLine {
	l := &RunLine{origins: newOrigins(), flags: pflag.NewFlagSet("", pflag.ContinueOnError), keys: map[string]string{}}
	l.service.Name, l.project, l.spell = name, &types.Project{WorkingDir: ".", Volumes: types.Volumes{}}, l.flagOf
	l.flags.SetInterspersed(false)
	l.addProcessFlags()
	l.addSecurityFlags()
	l.addResourceFlags()
	l.addNetworkFlags()
	l.addMountFlags()
	for _, flag := range meaninglessFlags {
		l.add(flag, "", func(string) error { return nil })
	}
	for _, r := range refusals {
		for flag := range strings.FieldsSeq(r.flags) {
			l.add(flag, "", func(string) error { return errors.New(r.text) })
		}
	}
	return l
}

// add defines flags, which are written as in report.flags. key is the compose key that set fills.
func (l *RunLine) add(flags, key string, set func(value string) error) {
	for flag := range strings.FieldsSeq(flags) {
		name, shorthand, isSwitch := parseFlag(flag)
		l.flags.FuncP(name, shorthand, "", func(value string) error {
			if err := set(value); err != nil {
				l.errs = append(l.errs, fmt.Sprintf("--%s: %v", name, err))
			}
			return nil
		})
		if isSwitch {
			l.flags.Lookup(name).NoOptDefVal = "true"
		}
		if key != "" {
			l.keys[name] = key
		}
	}
}

// parseFlag splits a flag that is written as in report.flags.
func parseFlag(flag string) (name, shorthand string, isSwitch bool) {
	flag, isSwitch = strings.CutSuffix(flag, "=")
	name, shorthand, _ = strings.Cut(flag, ",")
	return name, shorthand, isSwitch
}

// flagOf returns the flags of this command line that have set a compose key.
func (l *RunLine) flagOf(key string) string {
	var names []string
	l.flags.Visit(func(flag *pflag.Flag) {
		if own := l.keys[flag.Name]; own == key || strings.HasPrefix(key, own+".") {
			names = append(names, "--"+flag.Name)
		}
	})
	if len(names) == 0 {
		return key
	}
	return strings.Join(names, " or ")
}

// parsed returns a setter that stores the result of parse.
func parsed[T any](target *T, parse func(string) (T, error)) func(string) error {
	return func(value string) (err error) {
		*target, err = parse(value)
		return err
	}
}

// listed returns a setter that appends the result of parse.
func listed[S ~[]T, T any](target *S, parse func(string) (T, error)) func(string) error {
	return func(value string) error {
		item, err := parse(value)
		if err == nil {
			*target = append(*target, item)
		}
		return err
	}
}

// mapped returns a setter for values of the form KEY=VALUE.
func mapped[M ~map[string]string](target *M, validate func(string) (string, error)) func(string) error {
	*target = M{}
	return func(pair string) error {
		pair, err := validate(pair)
		if key, value, _ := strings.Cut(pair, "="); err == nil {
			(*target)[key] = value
		}
		return err
	}
}

func verbatim(value string) (string, error) { return value, nil }

func parseInt(value string) (int64, error) { return strconv.ParseInt(value, 10, 64) }

func parseBytes(value string) (types.UnitBytes, error) {
	var size opts.MemSwapBytes
	err := size.Set(value)
	return types.UnitBytes(size), err
}

func parseDuration(value string) (*types.Duration, error) {
	d, err := time.ParseDuration(value)
	return new(types.Duration(d)), err
}

func (l *RunLine) addProcessFlags() {
	s := &l.service
	l.add("pull", "pull_policy", parsed(&s.PullPolicy, verbatim))
	l.add("platform", "platform", parsed(&s.Platform, verbatim))
	l.add("runtime", "runtime", parsed(&s.Runtime, verbatim))
	l.add("workdir,w", "working_dir", parsed(&s.WorkingDir, verbatim))
	l.add("tty,t=", "tty", parsed(&s.Tty, strconv.ParseBool))
	l.add("interactive,i=", "stdin_open", parsed(&s.StdinOpen, strconv.ParseBool))
	l.add("label,l", "labels", mapped(&s.Labels, opts.ValidateLabel))
	l.add("annotation", "annotations", mapped(&s.Annotations, verbatim))
	l.add("restart", "restart", parsed(&s.Restart, verbatim))
	l.add("stop-signal", "stop_signal", parsed(&s.StopSignal, verbatim))
	l.add("stop-timeout", "stop_grace_period", parsed(&s.StopGracePeriod, func(seconds string) (*types.Duration, error) { return parseDuration(seconds + "s") }))
	s.Init, s.Logging = new(false), &types.LoggingConfig{}
	l.add("init=", "init", parsed(s.Init, strconv.ParseBool))
	l.add("log-driver", "logging", parsed(&s.Logging.Driver, verbatim))
	l.add("log-opt", "logging", mapped(&s.Logging.Options, verbatim))
	l.add("entrypoint", "entrypoint", func(program string) error {
		s.Entrypoint = []string{program}
		return nil
	})
	s.Environment = types.MappingWithEquals{}
	l.add("env,e", "environment", func(pair string) error {
		l.origins.written.Insert(pair)
		pair, err := opts.ValidateEnv(pair)
		s.Environment.OverrideBy(types.NewMappingWithEquals([]string{pair}))
		return err
	})
	l.add("env-file", "env_file", listed(&s.EnvFiles, func(path string) (types.EnvFile, error) {
		return types.EnvFile{Path: path, Required: true, Format: rawEnvFile}, nil
	}))
	l.project.Environment = types.NewMapping(os.Environ())

	h := &types.HealthCheckConfig{}
	s.HealthCheck = h
	l.add("health-cmd", "healthcheck", parsed(&h.Test, func(line string) (types.HealthCheckTest, error) { return []string{"CMD-SHELL", line}, nil }))
	l.add("health-interval", "healthcheck", parsed(&h.Interval, parseDuration))
	l.add("health-timeout", "healthcheck", parsed(&h.Timeout, parseDuration))
	l.add("health-start-period", "healthcheck", parsed(&h.StartPeriod, parseDuration))
	l.add("health-start-interval", "healthcheck", parsed(&h.StartInterval, parseDuration))
	l.add("no-healthcheck=", "healthcheck", parsed(&h.Disable, strconv.ParseBool))
	l.add("health-retries", "healthcheck", parsed(&h.Retries, func(value string) (*uint64, error) {
		n, err := strconv.ParseUint(value, 10, 31)
		return &n, err
	}))
}

func (l *RunLine) addSecurityFlags() {
	s := &l.service
	l.add("user,u", "user", parsed(&s.User, verbatim))
	l.add("group-add", "group_add", listed(&s.GroupAdd, verbatim))
	l.add("privileged=", "privileged", parsed(&s.Privileged, strconv.ParseBool))
	l.add("cap-add", "cap_add", listed(&s.CapAdd, verbatim))
	l.add("cap-drop", "cap_drop", listed(&s.CapDrop, verbatim))
	l.add("read-only=", "read_only", parsed(&s.ReadOnly, strconv.ParseBool))
	l.add("security-opt", "security_opt", listed(&s.SecurityOpt, verbatim))
	l.add("sysctl", "sysctls", mapped(&s.Sysctls, opts.ValidateSysctl))
	l.add("pid", "pid", parsed(&s.Pid, verbatim))
	l.add("ipc", "ipc", parsed(&s.Ipc, verbatim))
	l.add("uts", "uts", parsed(&s.Uts, verbatim))
	l.add("cgroupns", "cgroup", parsed(&s.Cgroup, verbatim))
	l.add("userns", "userns_mode", parsed(&s.UserNSMode, verbatim))
}

func (l *RunLine) addResourceFlags() {
	s := &l.service
	l.add("memory,m", "mem_limit", parsed(&s.MemLimit, parseBytes))
	l.add("memory-reservation", "mem_reservation", parsed(&s.MemReservation, parseBytes))
	l.add("memory-swap", "memswap_limit", parsed(&s.MemSwapLimit, parseBytes))
	l.add("cpu-shares,c", "cpu_shares", parsed(&s.CPUShares, parseInt))
	l.add("cpu-quota", "cpu_quota", parsed(&s.CPUQuota, parseInt))
	l.add("cpu-period", "cpu_period", parsed(&s.CPUPeriod, parseInt))
	l.add("cpus", "cpus", parsed(&s.CPUS, func(value string) (float32, error) {
		nano, err := opts.ParseCPUs(value)
		return float32(float64(nano) / 1e9), err
	}))
	l.add("pids-limit", "pids_limit", parsed(&s.PidsLimit, parseInt))

	s.Ulimits = map[string]*types.UlimitsConfig{}
	l.add("ulimit", "ulimits", func(value string) error {
		u, err := dockerlike.ParseUlimit(value)
		if err == nil {
			s.Ulimits[u.Name] = &types.UlimitsConfig{Soft: int(u.Soft), Hard: int(u.Hard)}
		}
		return err
	})
}

func (l *RunLine) addNetworkFlags() {
	s := &l.service
	l.add("network net", "network_mode", func(name string) error {
		earlier := s.NetworkMode
		s.NetworkMode = name
		if earlier != "" && earlier != name {
			return fmt.Errorf("a pod has one network; remove %s or %s", earlier, name)
		}
		return nil
	})
	l.add("hostname,h", "hostname", parsed(&s.Hostname, verbatim))
	l.add("expose", "expose", listed(&s.Expose, func(value string) (string, error) { return value, checkPortCount(value) }))
	l.add("dns", "dns", listed(&s.DNS, opts.ValidateIPAddress))
	l.add("dns-search", "dns_search", listed(&s.DNSSearch, opts.ValidateDNSSearch))
	l.add("dns-option dns-opt", "dns_opt", listed(&s.DNSOpts, verbatim))
	l.add("publish,p", "ports", func(value string) error {
		if err := checkPortCount(value); err != nil {
			return err
		}
		ports, err := types.ParsePortConfig(value)
		s.Ports = append(s.Ports, ports...)
		return err
	})
	s.ExtraHosts = types.HostsList{}
	l.add("add-host", "extra_hosts", func(value string) error {
		pair, err := opts.ValidateExtraHost(value)
		name, address, _ := strings.Cut(pair, ":")
		s.ExtraHosts[name] = append(s.ExtraHosts[name], address)
		return err
	})
}

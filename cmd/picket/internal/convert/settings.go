package convert

import (
	"reflect"
	"slices"
	"strings"
)

// Every field of compose-go's types is in one of the lists of this file, which a test checks. The keys are those of a service. Those that
// begin with one of these prefixes are the keys of a declaration at the top level of the file.
//
// `make reference` generates docs/reference/docker-flags.md from the lists.
const (
	declaredNetwork = "NETWORK."
	declaredVolume  = "VOLUME."
	declaredFile    = "FILE." // a config or a secret
)

// converted lists the keys that the converter reads. It has no key with further fields below it.
var converted = strings.Fields(`image pull_policy platform runtime entrypoint command working_dir tty stdin_open environment labels annotations
	env_file.path env_file.required env_file.format stop_signal stop_grace_period init restart deploy.restart_policy.condition
	healthcheck.test healthcheck.interval healthcheck.timeout healthcheck.retries healthcheck.start_period healthcheck.start_interval
	healthcheck.disable
	user group_add privileged cap_add cap_drop read_only security_opt sysctls pid ipc uts cgroup userns_mode
	mem_limit mem_reservation memswap_limit cpus cpu_shares cpu_quota cpu_period
	ulimits.single ulimits.soft ulimits.hard pids_limit deploy.resources.limits.pids
	deploy.resources.limits.cpus deploy.resources.limits.memory deploy.resources.reservations.cpus deploy.resources.reservations.memory
	deploy.mode deploy.replicas deploy.placement.constraints scale depends_on.condition logging.driver logging.options
	network_mode hostname ports.host_ip ports.published ports.target ports.protocol expose dns dns_search dns_opt extra_hosts
	tmpfs shm_size devices.source devices.target devices.permissions
	configs.source configs.target configs.uid configs.gid configs.mode secrets.source secrets.target secrets.uid secrets.gid secrets.mode
	volumes.type volumes.source volumes.target volumes.read_only volumes.tmpfs.size volumes.tmpfs.mode volumes.volume.subpath
	volumes.bind.propagation volumes.bind.selinux volumes.bind.create_host_path volumes.bind.recursive
	NETWORK.name NETWORK.driver NETWORK.internal VOLUME.name VOLUME.driver VOLUME.driver_opts
	FILE.file FILE.content FILE.environment FILE.external FILE.driver FILE.template_driver`)

// meaningless lists the keys that have no meaning for a daemon in a fleet, and meaninglessFlags the flags. compose-go itself resolves extends.
var (
	meaningless = strings.Fields(`name container_name profiles attach develop extends depends_on.restart depends_on.required
		deploy.restart_policy.delay deploy.restart_policy.max_attempts deploy.restart_policy.window
		deploy.labels deploy.endpoint_mode deploy.placement.preferences deploy.placement.max_replicas_per_node
		ports.name ports.mode ports.app_protocol volumes.consistency volumes.volume.labels
		NETWORK.attachable NETWORK.labels VOLUME.labels FILE.name FILE.labels FILE.driver_opts`)
	meaninglessFlags = strings.Fields("detach,d= rm= sig-proxy= quiet,q= disable-content-trust= name attach,a detach-keys")
)

// report is a group of settings that pods do not have.
type report struct {
	keys  string // of a compose service
	flags string // of docker run: NAME[,SHORTHAND], followed by = if the flag needs no value
	text  string // what differs, and what to do
}

// differences are the settings without which a daemon probably works. Each gets a note.
var differences = []report{
	{keys: "build", text: "picket builds no images, so the hosts pull the image. Push it first, or import it with picket image import"},
	{keys: "NETWORK.external", text: "the pod does not join Docker's network, and cannot reach its containers by their names; " + useHostPort},
	{
		keys: "NETWORK.ipam NETWORK.driver_opts NETWORK.enable_ipv4 NETWORK.enable_ipv6",
		text: "it has no effect, because runtime.podCIDR and runtime.podMTU in picketd.yaml configure the network of all pods",
	},
	{keys: "VOLUME.external", text: "the volume starts empty. For the data of Docker's volume, mount /var/lib/docker/volumes/NAME/_data"},
}

const (
	useHostPort = "publish a port, and connect to the host's address"
	removeIt    = "pods have no such setting; remove it"
)

// refusals are the settings that are errors.
var refusals = []report{
	{"dockerfile", "", noBuild},
	{"gpus deploy.resources.reservations.devices", "gpus", "select NVIDIA's runtime with --runtime=nvidia or runtime: nvidia, and set NVIDIA_VISIBLE_DEVICES=all"},
	{
		"links external_links networks.aliases networks.use_service_name_alias", "link network-alias net-alias",
		"pods have no names on the network; remove it, " + useHostPort,
	},
	{
		"mac_address domainname networks.ipv4_address networks.ipv6_address networks.link_local_ips networks.mac_address",
		"ip ip6 link-local-ip mac-address domainname", "picket chooses the address of a pod; remove it, " + useHostPort,
	},
	{"networks.driver_opts networks.gw_priority networks.interface_name networks.priority", "", "a pod has one interface on one bridge; remove it"},
	{"", "publish-all,P=", "a daemon needs the same port on every host; publish each port with -p HOST:CONTAINER"},
	{"volumes_from", "volumes-from", "mount the same named volume or host path in both containers"},
	{"volume_driver storage_opt", "volume-driver storage-opt", noVolumeDriver},
	{"volumes.volume.nocopy", "", "an empty volume always gets the image's files; use an absolute path of the host instead"},
	{"volumes.image", "", "remove it, and add a volume of the type image to the manifest"},
	{"device_cgroup_rules", "device-cgroup-rule", "name each device, or their directory, with --device or devices"},
	{"oom_score_adj oom_kill_disable", "oom-score-adj oom-kill-disable=", "remove it; priorityClassName: system-node-critical in the manifest protects a daemon"},
	{"label_file", "label-file", "write the values as labels"},
	{"deploy.update_config deploy.rollback_config", "", "remove it; picket protect gives every update a canary and a rollback, and annotations set the waves"},
	{"pre_start post_start pre_stop", "", "remove it, and add lifecycle or initContainers to the manifest"},
	{"use_api_socket", "use-api-socket=", "mount /var/run/docker.sock"},
	{"umask", "", "remove it, and run umask in a shell before the program"},
	{"pull_refresh_after", "", "remove it; picket looks a tag up for each revision"},
	{
		`blkio_config cgroup_parent cpu_count cpu_percent cpu_rt_period cpu_rt_runtime cpuset credential_spec isolation log_driver log_opt
		mem_swappiness models net provider deploy.resources.limits.devices deploy.resources.limits.generic_resources
		deploy.resources.reservations.pids deploy.resources.reservations.generic_resources`,
		`blkio-weight blkio-weight-device device-read-bps device-read-iops device-write-bps device-write-iops cgroup-parent cidfile cpu-count
		cpu-percent cpu-rt-period cpu-rt-runtime cpuset-cpus cpuset-mems io-maxbandwidth io-maxiops isolation kernel-memory memory-swappiness`,
		removeIt,
	},
}

const (
	noBuild        = "picket builds no images; build and push the image, and add the key image"
	noVolumeDriver = "there are no volume drivers; mount the storage on the hosts, and use its absolute path"
)

// textFor returns what the reports say about a key, or "".
func textFor(reports []report, key string) string {
	for _, r := range reports {
		if slices.Contains(strings.Fields(r.keys), key) {
			return r.text
		}
	}
	return ""
}

// reportSettings reports the fields of a value that are set and not converted. prefix is the beginning of their keys, and spell turns
// the rest of a key into what the user has written.
func (c *converter) reportSettings(prefix string, value reflect.Value, spell func(key string) string) {
	switch value.Kind() {
	case reflect.Pointer:
		c.reportSettings(prefix, value.Elem(), spell)
	case reflect.Slice, reflect.Map:
		for _, item := range value.Seq2() {
			c.reportSettings(prefix, item, spell)
		}
	case reflect.Struct:
		for _, field := range reflect.VisibleFields(value.Type()) {
			name, inner := keyOf(field), value.FieldByIndex(field.Index)
			if name != "" && !isEmpty(inner) {
				c.reportSetting(prefix+name, inner, func(key string) string { return spell(strings.TrimSuffix(name+"."+key, ".")) })
			}
		}
	}
}

func (c *converter) reportSetting(key string, value reflect.Value, spell func(key string) string) {
	switch difference, refusal := textFor(differences, key), textFor(refusals, key); {
	case slices.Contains(converted, key), slices.Contains(meaningless, key):
	case difference != "":
		c.note("%s: %s", spell(""), difference)
	case refusal != "":
		c.fail("%s: %s", spell(""), refusal)
	case elementOf(value.Type()).Kind() == reflect.Struct:
		c.reportSettings(key+".", value, spell)
	default:
		c.fail("%s: %s", spell(""), removeIt)
	}
}

// keyOf returns the key of a field in a compose file, or "" for a field that is none, such as that for extensions or an embedded
// struct.
func keyOf(field reflect.StructField) string {
	name, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
	if name == "-" || field.Name == "Extensions" {
		return ""
	}
	return name
}

func isEmpty(value reflect.Value) bool {
	isList := value.Kind() == reflect.Slice || value.Kind() == reflect.Map
	return value.IsZero() || (isList && value.Len() == 0)
}

// elementOf returns the type behind pointers, lists and maps.
func elementOf(t reflect.Type) reflect.Type {
	for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, t.Kind()) {
		t = t.Elem()
	}
	return t
}

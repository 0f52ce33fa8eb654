package manifest

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/podspec"
)

// This file decides for every field of a DaemonSet whether picket honours it. TestEveryFieldHasAVerdict fails if a field is missing here.
//
// To honour a field of a container, change these places. The example is workingDir:
//
//	ruleTable.addContainerRules           move its name from a warned or refused rule to the honoured fields
//	poddefaults.Set, validateContainer    add Kubernetes' default and validation; workingDir has neither
//	runtime.ContainerConfig               add a field
//	containerConfig, in package pod       translate it
//	specProcess, in package runtime       set it in the OCI spec
//	TestContainerAsTheRuntimeGetsIt       test it here, in package pod, and in TestProcess, in package runtime
//
// Fields about a running container, such as probes, hooks and restarts, concern only package pod: its state machine decides, and its Worker
// executes. A field that refers to a ConfigMap or Secret must also be added to containerRefs, in package podspec. A field that refers to an
// image must be covered by tags.Manager.PinnedImages, or the image is removed when the disk is full. Fields shared by all containers of a
// pod go through podConfig, in package pod. If k8s.io/api lacks the field, update it in go.mod and run make generate.

// verdict is how picket treats a field that is set.
type verdict string

const (
	// honoured: the field has the same effect as in Kubernetes. That includes fields that Kubernetes itself sets or ignores.
	honoured verdict = "honoured"
	// warned: the field has no effect; the rule's text describes what happens instead.
	warned verdict = "warned"
	// refused: it would be wrong to run the pod without the field's effect.
	refused verdict = "refused"
	// forbidden: Kubernetes' own validation refuses the field in every DaemonSet (validate.go).
	forbidden verdict = "forbidden"
)

// rule is the verdict on one field. Except for honoured, it covers all fields below as well.
type rule struct {
	verdict verdict
	text    string
	// subtree makes honoured cover all fields below, too.
	subtree bool
	// when restricts a warned or refused rule to some values; other values are honoured.
	when func(f fieldValue) bool
	// key narrows a rule about a map to some of its keys.
	key func(key string) bool
}

// fieldValue is the value of a field that is set, with its context.
type fieldValue struct {
	value  any // without its pointer
	parent any // the struct that has the field
	pod    *corev1.PodSpec
}

// rules are keyed by the field's path with "[]" for any index: "spec.template.spec.containers[].image".
var rules = buildRules()

const (
	templatePath  = "spec.template"
	podPath       = templatePath + ".spec"
	containerPath = podPath + ".containers[]"
	initPath      = podPath + ".initContainers[]"
)

func buildRules() map[string][]rule {
	t := ruleTable{}
	t.honour("", "apiVersion", "kind")
	t.honourSubtrees("status") // Kubernetes also ignores it if users write it
	t.addMetadataRules()
	t.honour("spec", "minReadySeconds", "revisionHistoryLimit", "updateStrategy.type", "updateStrategy.rollingUpdate.maxUnavailable",
		"updateStrategy.rollingUpdate.maxSurge")
	t.honourSubtrees("spec.selector")
	t.addPodRules()
	t.addPodSecurityRules(podPath + ".securityContext")
	for _, path := range []string{containerPath, initPath} {
		t.addContainerRules(path)
		t.addContainerSecurityRules(path + ".securityContext")
	}
	t.addVolumeRules(podPath + ".volumes[]")
	return t
}

type ruleTable map[string][]rule

func joinPath(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

// honour honours leaf fields only, so that a field added to a struct is not honoured implicitly.
func (t ruleTable) honour(path string, names ...string) {
	for _, name := range names {
		t.add(joinPath(path, name), rule{verdict: honoured})
	}
}

// honourSubtrees honours a whole type that a Kubernetes library evaluates.
func (t ruleTable) honourSubtrees(paths ...string) {
	for _, path := range paths {
		t.add(path, rule{verdict: honoured, subtree: true})
	}
}

func (t ruleTable) warn(path, text string)   { t.add(path, rule{verdict: warned, text: text}) }
func (t ruleTable) refuse(path, text string) { t.add(path, rule{verdict: refused, text: text}) }

func (t ruleTable) add(path string, r rule) { t[path] = append(t[path], r) }

func (t ruleTable) addMetadataRules() {
	// The second line is set by the server; Kubernetes ignores it if users write it.
	t.honour("metadata", "name", "generateName", "namespace", "labels", "annotations",
		"uid", "resourceVersion", "generation", "creationTimestamp", "selfLink", "deletionTimestamp", "deletionGracePeriodSeconds")
	t.honourSubtrees("metadata.managedFields")
	t.warn("metadata.finalizers", noFinalizers)
	t.warn("metadata.ownerReferences", noGarbageCollector)
	// A template's other metadata is ignored by Kubernetes as well.
	m := templatePath + ".metadata"
	t.honour(m, "labels", "annotations", "name", "generateName", "namespace",
		"uid", "resourceVersion", "generation", "creationTimestamp", "selfLink", "deletionTimestamp", "deletionGracePeriodSeconds")
	t.honourSubtrees(m+".managedFields", m+".ownerReferences")
	t.warn(m+".finalizers", "finalizers are ignored: no controller would remove them, so pod deletion does not wait for them")
}

func (t ruleTable) addPodRules() {
	t.honour(podPath, "restartPolicy", "terminationGracePeriodSeconds", "dnsPolicy", "nodeSelector", "nodeName",
		"hostNetwork", "hostPID", "hostIPC", "shareProcessNamespace", "hostname", "subdomain",
		"setHostnameAsFQDN", "hostnameOverride",
		"dnsConfig.nameservers", "dnsConfig.searches", "dnsConfig.options[].name", "dnsConfig.options[].value",
		"imagePullSecrets[].name", "hostAliases[].ip", "hostAliases[].hostnames",
		"tolerations[].key", "tolerations[].operator", "tolerations[].value", "tolerations[].effect", "tolerations[].tolerationSeconds")
	t.honourSubtrees(podPath + ".affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution")
	t.addSchedulingRules()
	t.addServiceAccountRules()
	t.add(podPath+".ephemeralContainers", rule{verdict: forbidden})
	t.add(podPath+".activeDeadlineSeconds", rule{verdict: forbidden})
	t.add(podPath+".hostUsers", rule{
		verdict: refused, when: valueIs(false),
		text: "picket does not use user namespaces, so root in the container would be root on the host",
	})
	t.add(podPath+".podNetwork", rule{
		verdict: refused, text: "there are no isolated pods, so the pod would reach the network",
		when: func(f fieldValue) bool { return f.value != corev1.PodNetworkDefault },
	})
	t.add(podPath+".os.name", rule{
		verdict: warned, text: "all hosts run Linux, so the pod will not run on any host",
		when: func(f fieldValue) bool { return f.value != corev1.Linux },
	})
	t.honour(podPath, "runtimeClassName")
	t.warn(podPath+".overhead", "a pod gets its overhead only from its RuntimeClass: set the field there")
	t.addResourceRules(podPath + ".resources")
	t.warn(podPath+".readinessGates", "readiness gates are ignored: the pod is ready when its containers are ready")
	t.warn(podPath+".evictionResponders", "pods are not evicted through the eviction API")
	t.refuse(podPath+".resourceClaims", "there is no dynamic resource allocation, so the containers would not get their devices")
	t.refuse(podPath+".schedulingGates", "there is no scheduler to enforce the gate, so the pod would start immediately")
}

// addSchedulingRules covers the fields for the scheduler, which picket does not have.
func (t ruleTable) addSchedulingRules() {
	t.warn(podPath+".affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution",
		"preferred node affinity is ignored: only the required terms decide where the pod runs")
	const others = "has no effect: other pods do not influence where this pod runs"
	t.warn(podPath+".affinity.podAffinity", others)
	t.warn(podPath+".affinity.podAntiAffinity", others)
	t.warn(podPath+".topologySpreadConstraints", others)
	t.warn(podPath+".schedulingGroup", others)
	t.add(podPath+".schedulerName", rule{
		verdict: warned, text: "there are no other schedulers: picket itself decides where the pod runs",
		when: func(f fieldValue) bool { return f.value != corev1.DefaultSchedulerName },
	})
	t.add(podPath+".priorityClassName", rule{
		verdict: warned, text: "there is no preemption: only system-cluster-critical and system-node-critical have an effect. " +
			"Such a pod is not evicted, and stops last at a shutdown. The second class also changes the order of out-of-memory kills",
		when: func(f fieldValue) bool {
			return f.value != "system-node-critical" && f.value != "system-cluster-critical"
		},
	})
	t.warn(podPath+".priority", "there is no preemption, so the priority has no effect")
	t.warn(podPath+".preemptionPolicy", "there is no preemption, so the policy has no effect")
}

// addServiceAccountRules covers service accounts.
func (t ruleTable) addServiceAccountRules() {
	t.honour(podPath, "serviceAccountName", "automountServiceAccountToken", "enableServiceLinks")
	t.add(podPath+".serviceAccount", rule{
		verdict: warned, text: "this deprecated field is ignored, because serviceAccountName is set",
		when: func(f fieldValue) bool { return f.pod.ServiceAccountName != "" && f.value != f.pod.ServiceAccountName },
	})
}

func valueIs(value any) func(fieldValue) bool {
	return func(f fieldValue) bool { return f.value == value }
}

func (t ruleTable) addPodSecurityRules(path string) {
	t.honour(path, "runAsUser", "runAsGroup", "runAsNonRoot", "supplementalGroups", "supplementalGroupsPolicy", "fsGroup", "sysctls[].name", "sysctls[].value",
		"fsGroupChangePolicy", "seLinuxChangePolicy") // Kubernetes ignores these policies for the kinds of volumes that are supported here
	t.addCommonSecurityRules(path)
}

func (t ruleTable) addContainerSecurityRules(path string) {
	t.honour(path, "runAsUser", "runAsGroup", "runAsNonRoot", "privileged", "allowPrivilegeEscalation", "readOnlyRootFilesystem", "procMount",
		"capabilities.add", "capabilities.drop")
	t.refuse(path+".cgroupOptions", "only a privileged container can write to its cgroups; remove the field")
	t.addCommonSecurityRules(path)
}

func (t ruleTable) addCommonSecurityRules(path string) {
	t.honour(path, "seLinuxOptions.user", "seLinuxOptions.role", "seLinuxOptions.type", "seLinuxOptions.level")
	t.honour(path, "seccompProfile.type", "seccompProfile.localhostProfile", "appArmorProfile.type", "appArmorProfile.localhostProfile")
	t.refuse(path+".seccompProfile.oci", "profiles are not pulled from registries; copy the profile to the hosts, and use localhostProfile")
	t.warn(path+".windowsOptions", "all hosts run Linux, so Windows options have no effect")
}

func (t ruleTable) addContainerRules(path string) {
	t.honour(path, "name", "image", "imagePullPolicy", "command", "args", "workingDir", "tty",
		"stdinOnce", // input is possible only with a terminal, and for a terminal the field has no effect in Kubernetes either
		"terminationMessagePath", "terminationMessagePolicy",
		"ports[].name", "ports[].hostPort", "ports[].containerPort", "ports[].protocol", "ports[].hostIP",
		"envFrom[].prefix", "envFrom[].configMapRef.name", "envFrom[].configMapRef.optional", "envFrom[].secretRef.name", "envFrom[].secretRef.optional",
		"env[].name", "env[].value", "env[].valueFrom.fieldRef.apiVersion", "env[].valueFrom.fieldRef.fieldPath",
		"env[].valueFrom.configMapKeyRef.name", "env[].valueFrom.configMapKeyRef.key", "env[].valueFrom.configMapKeyRef.optional",
		"env[].valueFrom.secretKeyRef.name", "env[].valueFrom.secretKeyRef.key", "env[].valueFrom.secretKeyRef.optional",
		"volumeMounts[].name", "volumeMounts[].mountPath", "volumeMounts[].readOnly", "volumeMounts[].recursiveReadOnly",
		"volumeMounts[].subPath", "volumeMounts[].subPathExpr", "volumeMounts[].mountPropagation",
		"volumeMounts[].bindMountOptions")
	t.honour(path+".env[].valueFrom.resourceFieldRef", "containerName", "resource", "divisor")
	t.addResourceRules(path + ".resources")
	t.honour(path+".env[].valueFrom.fileKeyRef", "volumeName", "path", "key", "optional")
	t.refuse(path+".volumeDevices", "there are no persistent volumes, so the container would not get this device; mount it with hostPath")
	t.refuse(path+".hostCgroupNamespace", "the cgroup namespace is a setting of the whole pod; for the host's, use the annotation "+
		dockerlike.AnnotationCgroupNamespace+": "+dockerlike.HostNamespace)
	t.add(path+".stdin", rule{
		verdict: warned, text: "stdin works only with tty: true; without a terminal, the container reads end-of-file",
		when: func(f fieldValue) bool { return f.value == true && !f.parent.(corev1.Container).TTY },
	})
	t.warn(path+".resizePolicy", "containers are not resized in place: changing resources replaces the pod")
	t.honour(path, "lifecycle.stopSignal")
	t.honour(path, "restartPolicy", "restartPolicyRules[].action", "restartPolicyRules[].exitCodes.operator", "restartPolicyRules[].exitCodes.values")
	for _, hook := range []string{".lifecycle.postStart", ".lifecycle.preStop"} {
		t.addHandlerRules(path + hook)
		t.honour(path+hook, "sleep.seconds")
		t.warn(path+hook+".tcpSocket", "tcpSocket hooks always fail, as in Kubernetes, and a failed postStart hook stops the container")
	}
	for _, name := range []string{".livenessProbe", ".readinessProbe", ".startupProbe"} {
		probe := path + name
		t.addHandlerRules(probe)
		t.honour(probe, "tcpSocket.port", "tcpSocket.host")
		for _, port := range []string{".tcpSocket.port", ".httpGet.port"} {
			t.add(probe+port, rule{
				verdict: warned, when: isUnknownPortName, text: "no container in the pod has a port with this name, so the probe can never succeed",
			})
		}
		t.honour(probe, "grpc.port", "grpc.service", "grpc.mode", "initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold",
			"terminationGracePeriodSeconds")
	}
}

// addHandlerRules covers the actions of probes and hooks.
func (t ruleTable) addHandlerRules(path string) {
	t.honour(path, "exec.command", "httpGet.path", "httpGet.port", "httpGet.host", "httpGet.scheme",
		"httpGet.httpHeaders[].name", "httpGet.httpHeaders[].value", "httpGet.protocol")
}

func isUnknownPortName(f fieldValue) bool {
	port := f.value.(intstr.IntOrString)
	return port.Type == intstr.String && !slices.ContainsFunc(podspec.Containers(f.pod), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.Name == port.StrVal })
	})
}

func (t ruleTable) addResourceRules(path string) {
	t.refuse(path+".claims", "there is no dynamic resource allocation, so the container would not get its device")
	for _, list := range []string{".limits", ".requests"} {
		t.add(path+list, rule{
			verdict: refused, text: "there are no device plugins, so no host provides this resource; mount the device with hostPath",
			key: func(key string) bool { return !isNative(corev1.ResourceName(key)) },
		})
	}
}

// addVolumeRules honours the volume types that package pod can create and refuses all others.
func (t ruleTable) addVolumeRules(path string) {
	t.honour(path, "name", "hostPath.path", "hostPath.type",
		"configMap.name", "configMap.optional", "configMap.defaultMode", "secret.secretName", "secret.optional", "secret.defaultMode",
		"downwardAPI.defaultMode", "projected.defaultMode",
		"configMap.defaultUser", "secret.defaultUser", "downwardAPI.defaultUser", "projected.defaultUser", "emptyDir.mode")
	t.addKeyToPathRules(path+".configMap.items[]", path+".secret.items[]")
	t.addDownwardAPIRules(path + ".downwardAPI.items[]")
	t.add(path+".emptyDir.medium", rule{
		verdict: refused, text: "the medium must be the default (disk), Memory or HugePages",
		when: func(f fieldValue) bool {
			medium := f.value.(corev1.StorageMedium)
			return medium != corev1.StorageMediumMemory && medium != corev1.StorageMediumHugePages &&
				!strings.HasPrefix(string(medium), string(corev1.StorageMediumHugePagesPrefix))
		},
	})
	t.add(path+".emptyDir.sizeLimit", rule{
		verdict: warned, text: "sizeLimit is ignored for huge pages: only the containers' own limits apply",
		when: func(f fieldValue) bool {
			medium := f.parent.(corev1.EmptyDirVolumeSource).Medium
			return medium != corev1.StorageMediumDefault && medium != corev1.StorageMediumMemory
		},
	})
	t.honour(path, "image.reference", "image.pullPolicy")
	source := path + ".projected.sources[]"
	t.honour(source, "configMap.name", "configMap.optional", "secret.name", "secret.optional")
	t.addKeyToPathRules(source+".configMap.items[]", source+".secret.items[]")
	t.addDownwardAPIRules(source + ".downwardAPI.items[]")
	t.honour(source, "serviceAccountToken.path", "serviceAccountToken.user", "serviceAccountToken.expirationSeconds") // a token is valid as long as its pod
	t.warn(source+".serviceAccountToken.audience", "only a TokenReview on the pod's own host can verify the token: external services, such as a "+
		"cloud provider, reject it")
	t.refuse(source+".clusterTrustBundle", "there are no ClusterTrustBundles, so the file would be missing")
	t.refuse(source+".podCertificate", "there are no pod certificates, so the file would be missing")
	for name, what := range unsupportedVolumes {
		t.refuse(path+"."+name, what+", so the volume would be missing; mount it on the host and use hostPath")
	}
}

func (t ruleTable) addKeyToPathRules(paths ...string) {
	for _, path := range paths {
		t.honour(path, "key", "path", "mode", "user")
	}
}

func (t ruleTable) addDownwardAPIRules(path string) {
	t.honour(path, "path", "mode", "user", "fieldRef.apiVersion", "fieldRef.fieldPath",
		"resourceFieldRef.containerName", "resourceFieldRef.resource", "resourceFieldRef.divisor")
}

var unsupportedVolumes = volumeTexts()

func volumeTexts() map[string]string {
	texts := map[string]string{
		"persistentVolumeClaim": "there are no persistent volumes", "ephemeral": "there are no persistent volumes",
		"csi": "there are no CSI drivers", "flexVolume": "there are no FlexVolume drivers",
		"gitRepo": "picket does not clone git repositories",
	}
	for name := range strings.FieldsSeq(`nfs iscsi glusterfs rbd cinder cephfs flocker fc azureFile azureDisk vsphereVolume quobyte
		photonPersistentDisk portworxVolume scaleIO storageos gcePersistentDisk awsElasticBlockStore`) {
		texts[name] = name + " volumes cannot be mounted"
	}
	return texts
}

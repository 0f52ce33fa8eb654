package reasons

// Configuration and manifest files.
const (
	// Appears as: Node condition (reason `InvalidConfiguration` or `UnknownKeys`)
	// Cause: `picketd.yaml` has an error, and picketd keeps the last valid configuration, even after a reboot. With `UnknownKeys`, it
	// ignores only the unknown keys.
	// Fix: Run `picketd check` on the host, and correct the file.
	ConfigurationInvalid = "ConfigurationInvalid"
	UnknownKeys          = "UnknownKeys"

	// Appears as: Warning event on the Node
	// Cause: picketd rejected a changed `picketd.yaml`.
	// Shares the fix of: ConfigurationInvalid
	InvalidConfiguration = "InvalidConfiguration"

	// Appears as: Warning event on the DaemonSet
	// Cause: The DaemonSet sets a [field that picket ignores](kinds.md).
	// Fix: Remove the field, or accept that it has no effect.
	FieldNotHonoured = "FieldNotHonoured"

	// Appears as: Node condition (reason `RestrictedLabel`)
	// Cause: `node.labels` has a [restricted label](../../SECURITY.md#restricted-labels).
	// Fix: Follow the message.
	LabelsIgnored   = "LabelsIgnored"
	RestrictedLabel = "RestrictedLabel"

	// Appears as: Node condition
	// Cause: A file in the manifests directory has an error, or is [ignored](../git.md#deploy-from-files). Its last valid content stays in
	// effect.
	// Fix: Run `picketd check` on the host, and correct the file.
	ManifestsInvalid = "ManifestsInvalid"

	// Appears as: Warning event on the Node, reason of `ManifestsInvalid`
	// Cause: A file cannot be read or applied.
	// Shares the fix of: ManifestsInvalid
	InvalidManifest = "InvalidManifest"

	// Appears as: Node condition
	// Cause: An object no longer matches its manifest file. The condition appears at once after a deletion, and 10 minutes after a change.
	// Fix: Follow the message to restore the file's content or to keep the change.
	ManifestsOutdated = "ManifestsOutdated"

	// Appears as: Warning event on the Node, reason of `ManifestsOutdated`
	// Cause: picketd did not apply an object from a manifest file, because the fleet had this content before and has replaced it since.
	// Shares the fix of: ManifestsOutdated
	ManifestOutdated = "ManifestOutdated"

	// Appears as: Warning event on the Node, state of a host in `picket why`
	// Cause: As an event: picketd cannot save the result of merging two concurrent writes to an object. As a state: the DaemonSet does not
	// select this host.
	// Fix: For the event, correct the reported error; picketd retries. For the state, `picket why` shows the label or taint that decides.
	NotPlaced = "NotPlaced"

	// Appears as: Warning event on the Node that applied a manifest file, warning of `picket apply` and `picket check`
	// Cause: An override may not have the intended effect. The manifest was applied.
	// Fix: See the [warnings about overrides](../overrides.md#warnings).
	OverrideMismatch = "OverrideMismatch"

	// Appears as: Warning event on the Node
	// Cause: Automatic pruning (`manifestsPrune`) failed, or the door cannot record that a manifest has moved to another door.
	// Fix: Correct the reported error, then run `picket prune` on the door.
	PruneFailed = "PruneFailed"

	// Appears as: Node condition (reason `InvalidURL`)
	// Cause: `HTTPS_PROXY` or `HTTP_PROXY` is not a valid URL, usually because its password has a character such as `#`. Pulls that need
	// the [proxy](../registries.md#use-an-http-proxy) fail.
	// Fix: Percent-encode the login, and restart the program that the message names.
	ProxyInvalid = "ProxyInvalid"
	InvalidURL   = "InvalidURL"

	// Appears as: Node condition (reason `ConfigurationChanged`)
	// Cause: A key that takes effect only at startup has changed in `picketd.yaml`.
	// Fix: Run `systemctl restart picketd`.
	RestartNeeded        = "RestartNeeded"
	ConfigurationChanged = "ConfigurationChanged"

	// Appears as: Node condition
	// Cause: Two doors accepted conflicting writes to one object, and one [write was lost](../concepts/architecture.md#lost-writes).
	// Fix: Apply the lost write again, or do nothing to keep the other write.
	WriteOverwritten = "WriteOverwritten"

	// Appears as: Warning event on the object, reason of `WriteOverwritten`
	// Cause: A write to this object was lost.
	// Shares the fix of: WriteOverwritten
	Overwritten = "Overwritten"
)

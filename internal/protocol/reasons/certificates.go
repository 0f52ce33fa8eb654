package reasons

// Certificates, keys and Secrets.
const (
	// Appears as: Node condition
	// Cause: `ca.crt` no longer contains any CA that the host's state was written under. At its next start, picketd will archive the state.
	// Fix: Keep the old CA certificate in `ca.crt` until you have [replaced the CA](../certificates.md#replace-the-ca) on all hosts.
	AuthorityReplaced = "AuthorityReplaced"

	// Appears as: Warning event on the Node, reason of `CertificateProblem`
	// Cause: The certificate of the host, the CA or the renewal key expires soon or has expired.
	// Fix: See [A certificate expires](../certificates.md#a-certificate-expires).
	CertificateExpires = "CertificateExpires"

	// Appears as: Warning event on the Node
	// Cause: A standalone host cannot renew the certificates that it generated at its first start.
	// Fix: Correct the reported error, such as a missing `ca.key` in `pki` below `dataDir`, or a full disk. Then restart picketd.
	CertificateNotRenewed = "CertificateNotRenewed"

	// Appears as: Node condition
	// Cause: A certificate expires soon, or the certificate files are unusable.
	// Fix: See its reason, [CertificateExpires](#certificateexpires) or [InvalidCertificate](#invalidcertificate).
	CertificateProblem = "CertificateProblem"

	// Appears as: Warning event on the DaemonSet, or on a pod with a debug container
	// Cause: A plain host has not received a ConfigMap or Secret that it needs.
	// Fix: Check that the host reaches a door on TCP port 9746, and that `picket why ds/NAME` on a door places the DaemonSet there. Run
	// `picket debug` through a door.
	ContentNotReceived = "ContentNotReceived"

	// Appears as: Node condition (reason `InvalidCertificate`)
	// Cause: The certificate or the key of the [dashboard](../dashboard.md) is unusable.
	// Fix: Replace the files.
	DashboardCertificateInvalid = "DashboardCertificateInvalid"

	// Appears as: Node condition
	// Cause: The file in `cluster.gossipKeys` is missing or malformed, or other users can read it. A running host keeps its previous keys;
	// a host that starts without usable keys runs its pods, but does not join the fleet.
	// Fix: Copy the file from another host, and set its mode to 0600.
	GossipKeysInvalid = "GossipKeysInvalid"

	// Appears as: Warning event on the Node, reason of `GossipKeysInvalid`
	// Cause: picketd cannot use the file.
	// Shares the fix of: GossipKeysInvalid
	InvalidGossipKeys = "InvalidGossipKeys"

	// Appears as: Warning event on the Node
	// Cause: A door cannot store the key that protects the hashes of Secrets.
	// Fix: Correct the [storage failure](#storagefailed), and restart picketd on the door.
	HashKeyNotMade = "HashKeyNotMade"

	// Appears as: Warning event on the Node, reason of `CertificateProblem`
	// Cause: The files in `api.pki` are unreadable or unusable. picketd continues with the previous certificates.
	// Fix: See [picketd cannot use the new files](../certificates.md#picketd-cannot-use-the-new-files).
	InvalidCertificate = "InvalidCertificate"

	// Appears as: Node condition (reason `CannotFollow`)
	// Cause: A host that joined with a token cannot fetch or install new certificates and gossip keys from the doors.
	// Fix: Check that the host reaches a door on TCP port 9746, and that the directory in `api.pki` is writable.
	KeysOutdated = "KeysOutdated"
	CannotFollow = "CannotFollow"

	// Appears as: Warning event on the Node
	// Cause: A door cannot re-sign objects whose signatures are no longer accepted, for example after a certificate was revoked.
	// Fix: Correct the [storage failure](#storagefailed). If other hosts still lack the objects, apply them again.
	NotAdopted = "NotAdopted"

	// Appears as: Warning event on the Node
	// Cause: picketd cannot encrypt the Secrets in a state file with the current state key.
	// Fix: Correct the [storage failure](#storagefailed). Keep earlier state keys until the event has stopped.
	NotEncrypted = "NotEncrypted"

	// Appears as: Node condition (reason `NoResponse`)
	// Cause: A door cannot get the keys of an issuer in [`oidc.issuers`](../sso.md). Certificates and tokens with known keys still work.
	// Fix: Correct the issuer's `url` or `caFile`, or the door's route to it. The door tries again every minute.
	IssuerUnavailable = "IssuerUnavailable"
	NoResponse        = "NoResponse"

	// Appears as: problem in `picket status`
	// Cause: This host's `ca.crt` differs from that of most hosts, which is normal during a CA rotation.
	// Fix: Finish the [rotation of the CA](../certificates.md#replace-the-ca) or
	// [of the gossip key](../certificates.md#rotate-the-gossip-key), or copy the current `ca.crt` or `gossip.keys` to the host.
	OtherAuthorities = "OtherAuthorities"

	// Appears as: problem in `picket status`
	// Cause: The gossip keys differ, which is normal during a key rotation.
	// Shares the fix of: OtherAuthorities
	OtherGossipKeys = "OtherGossipKeys"

	// Appears as: Node condition (reason `StateKeyMissing`), Warning event on the Node
	// Cause: The host lacks the state key of stored Secrets or ConfigMaps.
	// Fix: [Restore the key](../secrets.md#restore-the-key), or apply the objects again.
	SecretsLocked   = "SecretsLocked"
	StateKeyMissing = "StateKeyMissing"

	// Appears as: Node condition
	// Cause: The file with the [state key](../secrets.md) is unusable.
	// Fix: Set its mode to 0600, or restore it from your copy. Then restart picketd.
	StateKeyInvalid = "StateKeyInvalid"

	// Appears as: Warning event on the Node, reason of `StateKeyInvalid`
	// Cause: picketd cannot use the file.
	// Shares the fix of: StateKeyInvalid
	InvalidStateKey = "InvalidStateKey"
)

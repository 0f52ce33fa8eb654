package reasons

// Images.
const (
	// Appears as: container state
	// Cause: The image is not on the host, and `imagePullPolicy` is `Never`.
	// Fix: [Import the image](../registries.md#run-without-a-registry) on the host, or change the pull policy.
	ErrImageNeverPull = "ErrImageNeverPull"

	// Appears as: container state
	// Cause: The host cannot pull the image.
	// Fix: Follow [An image pull fails](../registries.md#troubleshooting).
	ErrImagePull = "ErrImagePull"

	// Appears as: container state
	// Cause: The host waits before it tries again.
	// Shares the fix of: ErrImagePull
	ImagePullBackOff = "ImagePullBackOff"

	// Appears as: reason of `ImagesResolved`, Warning event on the DaemonSet
	// Cause: The registry [rejected the lookup](../registries.md#when-a-lookup-fails) of an image tag.
	// Shares the fix of: ErrImagePull
	RegistryRefused = "RegistryRefused"

	// Appears as: reason of `ImagesResolved`, Warning event on the DaemonSet or pod
	// Cause: The registry does not respond, or returns a 5xx status. On a pod, it means that the host uses its local copy.
	// Shares the fix of: ErrImagePull
	RegistryUnreachable = "RegistryUnreachable"

	// Appears as: Warning event on the pod
	// Cause: A Secret in `imagePullSecrets` is missing or has no usable registry login.
	// Fix: Create the Secret in the pod's namespace with `picket create secret docker-registry`, or remove the reference.
	FailedToRetrieveImagePullSecret = "FailedToRetrieveImagePullSecret"

	// Appears as: reason of `ImagesResolved`, Warning event on the DaemonSet
	// Cause: The [lookup of an image tag failed](../registries.md#when-a-lookup-fails), so the pods use an earlier digest.
	// Fix: Restore access to the registry from the doors, run `picket image import`, or specify the image by digest.
	FallbackImage = "FallbackImage"

	// Appears as: reason of `Progressing`
	// Cause: The registry has not confirmed the image.
	// Shares the fix of: FallbackImage
	WaitingForRegistry = "WaitingForRegistry"

	// Appears as: reason of `ImagesResolved`, Warning event on the DaemonSet
	// Cause: Each host may run its own copy of the image.
	// Shares the fix of: FallbackImage
	LocalImages = "LocalImages"

	// Appears as: Warning event on the Node or on a Job
	// Cause: A door cannot store the digests of image tags, or cannot look up a tag of a Job.
	// Fix: Correct the reported error. For a DaemonSet, then run `picket rollout restart ds/NAME`.
	ImagesNotResolved = "ImagesNotResolved"

	// Appears as: DaemonSet condition, Normal event on the DaemonSet
	// Cause: The condition is `True` when every image tag has been [resolved to a digest](../registries.md#digest-pinning).
	// Fix: If it is `False`, look up its reason in this section.
	ImagesResolved = "ImagesResolved"

	// Appears as: reason of `ImagesResolved`, Warning event on the DaemonSet
	// Cause: The lookup of an image tag failed, so the pods use the image that was imported under that tag.
	// Fix: None needed if you import images on purpose. Otherwise, restore access to the registry.
	ImportedImage = "ImportedImage"

	// Appears as: container state
	// Cause: The value of `image` is not a valid image reference.
	// Fix: Check for uppercase letters, spaces and unexpanded variables.
	InvalidImageName = "InvalidImageName"

	// Appears as: reason of `ImagesResolved`, Warning event on the DaemonSet
	// Cause: The digest of an image tag is not known yet, so each host follows the pull policy.
	// Fix: If this lasts, run `picket rollout restart ds/NAME` to look up the tag again.
	NotKnown = "NotKnown"
)

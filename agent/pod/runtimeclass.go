package pod

// RuntimeClasses is an optional interface of Objects. Without it no RuntimeClass exists.
type RuntimeClasses interface {
	// RuntimeHandler returns the handler of a RuntimeClass, and whether the class exists.
	RuntimeHandler(class string) (string, bool)
}

// runtimeHandler returns the handler of the pod's RuntimeClass; "" if the pod has no class.
func (r resolver) runtimeHandler() (string, error) {
	class := r.pod.Spec.RuntimeClassName
	if class == nil || *class == "" {
		return "", nil
	}
	if classes, ok := r.objects.(RuntimeClasses); ok {
		if handler, found := classes.RuntimeHandler(*class); found {
			return handler, nil
		}
	}
	return "", configError("RuntimeClass %q not found: create it with a handler from containerd's configuration, or remove runtimeClassName", *class)
}

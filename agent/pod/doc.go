// Package pod runs the pods of this host. It turns a corev1.Pod into containers of package runtime, restarts them with a back-off, and
// reports a corev1.PodStatus.
//
// Each pod has one Worker, whose goroutine owns a pure state machine. The machine returns the actions that are due; the executor and the
// imagePuller run them, and their results return to the machine as events.
package pod

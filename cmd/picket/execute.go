package main

import (
	"flag"
	"os"
	"time"

	"github.com/spf13/cobra"
	cliflag "k8s.io/component-base/cli/flag"
	"k8s.io/component-base/logs/klogflags"
	"k8s.io/klog/v2"
)

// execute runs the command as kubectl's main function does. It leaves out k8s.io/component-base/cli, which would bring the metrics and
// feature gates of Kubernetes' servers, and make every start longer.
func execute(root *cobra.Command) error {
	defer klog.Flush()
	root.SetGlobalNormalizationFunc(cliflag.WordSepNormalizeFunc)
	root.SilenceErrors = true // the caller prints the error
	logs := flag.NewFlagSet("logs", flag.ContinueOnError)
	klogflags.Init(logs)
	flush := logs.Duration("log-flush-frequency", 5*time.Second, "Maximum number of seconds between log flushes")
	root.PersistentFlags().AddGoFlagSet(logs)
	prepare := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		klog.CopyStandardLogTo("INFO")
		klog.StartFlushDaemon(*flush)
		klog.EnableContextualLogging(false)
		return prepare(cmd, args)
	}
	return explainUnknownCommand(root.Execute())
}

// withoutPlugins calls build while PATH is empty: kubectl would search every directory in PATH for plugins to list in its help.
func withoutPlugins(build func() *cobra.Command) *cobra.Command {
	if path, ok := os.LookupEnv("PATH"); ok {
		defer func() { _ = os.Setenv("PATH", path) }() // fails only for an invalid name or value
		_ = os.Unsetenv("PATH")
	}
	return build()
}

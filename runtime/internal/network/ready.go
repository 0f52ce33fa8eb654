package network

import (
	"errors"
	"fmt"
	"strings"
)

// A DaemonSet may install the configuration and the plugins of Config.CNIConf, and run a daemon that the plugins need. These errors mark
// the failures that end when it has done so.
var (
	// ErrNotReady means that the configuration or one of its plugins is missing or invalid.
	ErrNotReady = errors.New("network is not ready")
	// ErrPluginFailed means that a plugin of the configuration did not attach a pod.
	ErrPluginFailed = errors.New("CNI plugin failed")
)

// CheckReady returns why new pods cannot be attached with CNIConf. It reads files and runs no plugin.
func (c Config) CheckReady() error {
	if c.CNIConf == "" {
		return nil
	}
	lists, err := confLists(c.CNIConf)
	if err != nil {
		return err
	}
	return c.checkPlugins(lists.attach)
}

// NotReady is Config.CheckReady.
func (n *Network) NotReady() error { return n.cfg.CheckReady() }

// requireReady returns ErrNotReady if a pod has no network and cannot get one. An attached pod does not depend on the configuration.
func (n *Network) requireReady(podUID string) error {
	err := n.cfg.CheckReady()
	if err == nil || (n.links.hasNetNS(podUID) && n.isAttached(podUID)) {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrNotReady, err)
}

func (n *Network) isAttached(podUID string) bool {
	a, err := n.cachedAttachment(podUID, false)
	return a != nil && err == nil
}

// pluginFailure marks the error of a plugin of CNIConf, and adds a remedy if the cause is known.
func (c Config) pluginFailure(err error) error {
	switch {
	case err == nil || c.CNIConf == "":
		return err
	case strings.Contains(err.Error(), "subnet.env"):
		return fmt.Errorf("%w: %w; Flannel's pod on this host writes this file when it starts, also after a reboot", ErrPluginFailed, err)
	case strings.Contains(err.Error(), "failed to find plugin"): // one that another plugin calls
		return fmt.Errorf("%w: %w; install the package containernetworking-plugins, or add the plugin's directory to runtime.cniBin", ErrPluginFailed, err)
	}
	return fmt.Errorf("%w: %w", ErrPluginFailed, err)
}

// yieldRange removes the host's range from the built-in bridge once a plugin uses that range on another interface, because the host routes
// to only one of them. It returns what the user must do while pods on the bridge prevent that, and otherwise "".
func (n *Network) yieldRange() string {
	isShared := func() bool { return n.cfg.checkCollision(bridgeSubnets(n.cfg.Bridge)) != nil }
	if !isShared() {
		return ""
	}
	uids, err := n.gateways.prune()
	if err != nil {
		n.log.Error("cannot remove an unused subnet from the pod bridge", "error", err)
	}
	if len(uids) == 0 || !isShared() {
		return ""
	}
	var names []string
	for _, uid := range uids {
		names = append(names, n.podName(uid))
	}
	return fmt.Sprintf("pods cannot be reached, because the bridge %s and the network of runtime.cniConf have the same range: delete the pods that "+
		"are still on the bridge (%s)", n.cfg.Bridge, strings.Join(names, ", "))
}

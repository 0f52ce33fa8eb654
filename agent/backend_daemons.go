package agent

import (
	"context"
	"errors"
	"fmt"
	"io"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/daemons"
	"github.com/picketd/picket/agent/internal/host/exitlog"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// This file implements api.Daemons.

// ActOnDaemon stops, starts or restarts a daemon on this host.
func (b *Backend) ActOnDaemon(ctx context.Context, name types.NamespacedName, action stopped.Action, user string) (changed bool, warning string, err error) {
	var result daemons.Result
	err = b.Loop.Do(ctx, func() (err error) {
		result, err = b.Loop.Daemons.Act(name, action, user)
		return err
	})
	if err != nil {
		return false, "", err
	}
	return result.Changed, result.Warning, nil
}

// RecordAction adds an action to the history.
func (b *Backend) RecordAction(ctx context.Context, name types.NamespacedName, action stopped.Action, hosts []string, user string) error {
	return b.Loop.Do(ctx, func() error { return b.Loop.Changelog.RecordAction(name, action, hosts, user) })
}

// DescribeDaemon also describes a deleted DaemonSet, as long as this host has its exits.
func (b *Backend) DescribeDaemon(ctx context.Context, name types.NamespacedName) (*whyinfo.Daemon, error) {
	var info *whyinfo.Daemon
	var exists bool
	err := b.Loop.Do(ctx, func() error {
		info, exists = b.Loop.Daemons.Describe(name)
		return nil
	})
	if err != nil {
		return nil, err
	}

	info.Exits = b.Loop.Exits.List(name)
	if !exists && len(info.Exits) == 0 {
		return nil, apierrors.NewNotFound(objects.ResourceDaemonSets, name.Name)
	}
	return info, nil
}

// ExitLogs copies the logs of a daemon's ended containers.
func (b *Backend) ExitLogs(ctx context.Context, name types.NamespacedName, opts *corev1.PodLogOptions, w io.Writer) error {
	o := b.logOptions(opts)
	o.Follow, o.Stream = false, ""
	err := b.Loop.Exits.CopyLogs(ctx, name, opts.Container, o, w)
	if !errors.Is(err, exitlog.ErrNoExit) {
		return err
	}

	if _, err := b.DescribeDaemon(ctx, name); err != nil {
		return err
	}
	subject, period := "DaemonSet "+name.String(), "in the last two weeks"
	if opts.Container != "" {
		subject = "container " + opts.Container + " of " + subject
	}
	if !o.Since.IsZero() {
		period = "in that time"
	}
	return apierrors.NewBadRequest(fmt.Sprintf("%s has recorded no exit of %s %s", b.Loop.Node.Name, subject, period))
}

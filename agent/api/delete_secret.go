package api

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/text/shortlist"
)

// This file tells the user who deletes a Secret which DaemonSets keep a copy of it.

// maxNamedKeepers limits the DaemonSets that one warning lists.
const maxNamedKeepers = 5

func (c *call) isForSecret() bool { return c.resource.GroupResource() == corev1.Resource("secrets") }

// withdrawsSecret reports whether a deletion erases the copies of a Secret at once. The Secret itself may be gone already.
func (c *call) withdrawsSecret(opts metav1.DeleteOptions) bool {
	return c.isForSecret() && revisionmeta.IsWithdrawal(opts.GracePeriodSeconds)
}

// keptCopyWarnings returns the warnings after a deletion.
func (o *objectWriter) keptCopyWarnings(c *call, opts metav1.DeleteOptions) (warnings []string) {
	if !c.isForSecret() || c.withdrawsSecret(opts) {
		return nil
	}
	secret := manifest.Ref{Kind: manifest.KindSecret, Namespace: c.namespace, Name: c.name}

	users, formerUsers := sets.New[string](), sets.New[string]()
	for _, r := range o.cache.List(appsv1.Resource("controllerrevisions"), c.namespace, nil, nil) {
		owner := metav1.GetControllerOfNoCopy(r)
		if owner == nil || revisionmeta.PinnedOf(r)[revisionmeta.EntryOf(secret.Kind, secret.Name)] == revisionmeta.Absent {
			continue
		}
		ds, exists := o.cache.Get(appsv1.Resource("daemonsets"), c.namespace, owner.Name)
		if exists && slices.Contains(manifest.ConfigRefs(ds.(*appsv1.DaemonSet)), secret) {
			users.Insert("daemonset/" + owner.Name)
		} else {
			formerUsers.Insert("daemonset/" + owner.Name)
		}
	}

	command := "picket delete secret " + c.name + " --now"
	if c.namespace != metav1.NamespaceDefault {
		command += " -n " + c.namespace
	}
	warn := func(keepers sets.Set[string], until string) {
		if keepers.Len() > 0 {
			names := shortlist.Sentence.Join(sets.List(keepers), maxNamedKeepers)
			warnings = append(warnings, fmt.Sprintf("a copy of Secret %s stays with %s %s. To erase it at once, run: %s", c.name, names, until, command))
		}
	}
	warn(users, "until "+time.Now().Add(revisionmeta.KeepDeleted).UTC().Format(time.RFC3339))
	warn(formerUsers, "for as long as a rollback may need it")
	return warnings
}

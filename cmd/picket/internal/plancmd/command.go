// Package plancmd has `picket plan`, which predicts what a change of a door's manifest files does to the fleet. The command is hidden,
// because it serves the Ansible collection. Collections of other releases call it too, so request and plan may only gain fields.
package plancmd

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/dynamic"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/spec/protect"
)

// request is the input. It arrives on stdin, so that no decrypted file is written to a disk for a plan.
type request struct {
	// Before and After are all manifest files of the door.
	Before []file `json:"before"`
	After  []file `json:"after"`
	// Prune is set if `picket prune` follows the change.
	Prune bool `json:"prune"`
	// Protect is set if `picket protect` precedes the change.
	Protect bool `json:"protect"`
	// Hosts are those that the run adds to the fleet, or whose configuration it changes.
	Hosts []host `json:"hosts"`
}

type file struct {
	Name    string `json:"name"`
	Content []byte `json:"content"`
	// Confidential keeps all values of the file's objects out of the plan, except their names.
	Confidential bool `json:"confidential"`
	// ShowConfigMaps exempts the data of the file's ConfigMaps from Confidential.
	ShowConfigMaps bool `json:"showConfigMaps"`
	// ShowDaemonSets does the same for the specs of its DaemonSets.
	ShowDaemonSets bool `json:"showDaemonSets"`
}

// NewPlanCommand returns `picket plan`.
func NewPlanCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:    "plan",
		Short:  "Predict the effect of changed manifest files, for the Ansible collection",
		Hidden: true,
		Args:   cli.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			text, err := cli.ReadInput("stdin", streams.In, cli.MaxBundle)
			if err != nil {
				return err
			}
			var r request
			if err := json.Unmarshal(text, &r); err != nil {
				return fmt.Errorf("stdin has no request of the Ansible collection: %w. To preview a manifest, run: picket diff -f FILE", err)
			}
			hosts, err := parseHosts(r.Hosts)
			if err != nil {
				return err
			}
			c := change{before: definitionsOf(r.Before), after: definitionsOf(r.After), prunes: r.Prune, protects: r.Protect, hosts: hosts}
			state, err := fetchFleet(cmd.Context(), f, c)
			if err != nil {
				return err
			}
			p, err := planWithTimes(cmd.Context(), f, c, state)
			if err != nil {
				return err
			}
			return json.NewEncoder(streams.Out).Encode(p)
		},
	}
}

// fleet is the state that a change meets.
type fleet struct {
	nodes []*corev1.Node
	// unconfigured has the Nodes of the change's known hosts, without the labels and taints of their present configuration.
	unconfigured map[string]*corev1.Node
	// objects has all DaemonSets, the fleet's defaults, and the objects that the change touches.
	objects map[manifest.Ref]manifest.Object
	// misscheduled has the hosts that keep a pod of a DaemonSet in spite of a taint.
	misscheduled map[manifest.Ref][]whyinfo.Host
	// turns has how long the hosts have needed to replace the pod of a DaemonSet, if that is known.
	turns map[manifest.Ref]time.Duration
	// prunable are the objects whose files were removed earlier.
	prunable []prune.Object
}

var defaultsRef = manifest.Ref{Kind: manifest.KindConfigMap, Namespace: protect.Namespace, Name: protect.ConfigMap}

func fetchFleet(ctx context.Context, f cmdutil.Factory, c change) (*fleet, error) {
	state := &fleet{objects: map[manifest.Ref]manifest.Object{}}
	nodes, err := cli.ListNodes(ctx, f)
	if err != nil {
		return nil, err
	}
	for i := range nodes {
		state.nodes = append(state.nodes, &nodes[i])
	}
	if err := state.fetchUnconfigured(ctx, f, c.hosts); err != nil {
		return nil, err
	}
	if c.prunes {
		result, err := cli.RequestPrune(ctx, f, prune.Request{DryRun: true})
		if err != nil {
			return nil, err
		}
		state.prunable = result.Objects
	}
	if err := state.fetchObjects(ctx, f, c); err != nil {
		return nil, err
	}
	return state, state.fetchMisscheduled(ctx, f)
}

// planWithTimes makes the plan twice if DaemonSets restart, because only these need the times that hosts have measured.
func planWithTimes(ctx context.Context, f cmdutil.Factory, c change, state *fleet) (plan, error) {
	p, err := newPlan(c, state)
	if err != nil {
		return p, err
	}
	client, err := f.RESTClient()
	if err != nil {
		return p, err
	}

	state.turns = map[manifest.Ref]time.Duration{}
	for ref, object := range state.objects {
		restarts := func(s step) bool { return s.Action == actionRestart && s.Object == ref.String() }
		if ds, ok := object.(*appsv1.DaemonSet); ok && slices.ContainsFunc(p.Steps, restarts) {
			state.turns[ref] = cli.FetchTurn(ctx, client, ds)
		}
	}
	if len(state.turns) == 0 {
		return p, nil
	}
	return newPlan(c, state)
}

func (s *fleet) fetchMisscheduled(ctx context.Context, f cmdutil.Factory) error {
	s.misscheduled = map[manifest.Ref][]whyinfo.Host{}
	for ref, object := range s.objects {
		ds, ok := object.(*appsv1.DaemonSet)
		if !ok {
			continue
		}
		hosts, err := cli.FetchMisscheduled(ctx, f, ds)
		if err != nil {
			return err
		}
		s.misscheduled[ref] = hosts
	}
	return nil
}

func (s *fleet) fetchObjects(ctx context.Context, f cmdutil.Factory, c change) error {
	config, err := f.ToRESTConfig()
	if err != nil {
		return err
	}
	client, err := dynamic.NewForConfig(config)
	if err != nil {
		return err
	}
	sets, err := client.Resource(appsv1.SchemeGroupVersion.WithResource("daemonsets")).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	found, resources := sets.Items, manifest.Resources()
	for _, ref := range append(c.touched(), defaultsRef) {
		if ref.Kind == manifest.KindDaemonSet || ref.Name == "" {
			continue
		}
		object, err := client.Resource(resources[ref.Kind].WithVersion("v1")).Namespace(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
		if err == nil {
			found = append(found, *object)
		} else if !apierrors.IsNotFound(err) {
			return fmt.Errorf("cannot read %s: %w", ref, err)
		}
	}
	for _, item := range found {
		body, err := item.MarshalJSON()
		if err != nil {
			return err
		}
		object, err := manifest.DecodeBody(body)
		if err != nil {
			return err
		}
		s.objects[manifest.RefOf(object)] = object
	}
	return nil
}

package datacmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/rest"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/manifest/losses"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/text/shortlist"
)

// snapshotList is the result of `picket restore --list`, and the schema of its -o json and yaml.
type snapshotList struct {
	metav1.TypeMeta `json:",inline"`
	Snapshots       []losses.Snapshot `json:"snapshots"`
}

func (c *restoreCommand) listSnapshots(ctx context.Context, client *rest.RESTClient) error {
	list, err := cli.FetchSnapshots(ctx, client)
	if err != nil {
		return err
	}
	result := snapshotList{metav1.TypeMeta{APIVersion: route.APIVersion, Kind: "Snapshots"}, list}
	return cli.PrintResult(c.output, result, c.streams.Out, result.print)
}

func (l snapshotList) print(out io.Writer) error {
	if len(l.Snapshots) == 0 {
		_, err := fmt.Fprintln(out, "This host has no snapshots. Only doors take them, after a change.")
		return err
	}
	aligned := printers.GetNewTabWriter(out)
	table := io.Writer(aligned) // Flush returns the error
	fmt.Fprintln(table, "SNAPSHOT\tAGE\tOBJECTS\tDELETED SINCE")
	for _, s := range l.Snapshots {
		fmt.Fprintf(table, "%s\t%s\t%d\t%s\n", s.Name, duration.HumanDuration(time.Since(s.Time)), s.Objects,
			cmp.Or(s.Error, shortlist.Sentence.Join(s.Absent, 3), "<none>"))
	}
	return aligned.Flush()
}

func (c *restoreCommand) readSnapshot(ctx context.Context, client *rest.RESTClient, path string) (backup.File, error) {
	file, err := cli.FetchSnapshot(ctx, client, filepath.Base(path))
	if c.withoutSecrets {
		file.Objects, file.Index = slices.DeleteFunc(file.Objects, isSecret), nil
	}
	return file, err
}

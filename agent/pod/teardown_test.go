package pod

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLossOfTheLastDataIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		unsent int
		err    error
		want   string
	}{
		"all has arrived":        {},
		"the server is too slow": {unsent: 4096, want: "UnsentData: the last 4096 bytes"},
		"the kernel refuses":     {err: errors.New("no such file"), want: "may be lost, because its connections cannot be read: no such file"},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, testPod("web"), func(b *bench) {
				b.fake.Unsent = c.unsent
				b.fake.SetFail("await unsent", c.err)
				b.start(nil)
				synctest.Wait()

				b.worker.Stop(Stop{Deadline: time.Now().Add(time.Minute)})
				synctest.Wait()

				expect(t, "removals", b.goneCalls(), 1)
				expect(t, "is reported", b.reported("UnsentData") == 1, c.want != "")
				if !strings.Contains(b.eventLog(), c.want) {
					t.Errorf("the events lack %q:\n%s", c.want, b.eventLog())
				}
			})
		})
	}
}

func TestNextAgentWaitsForTheLastData(t *testing.T) {
	inBubble(t, testPod("web"), func(b *bench) {
		b.fake.SetHang("await unsent", true)
		b.start(nil)
		synctest.Wait()
		stop := Stop{Deadline: time.Now().Add(time.Minute)}
		b.worker.Stop(stop)
		synctest.Wait()

		b.worker.Abandon()
		<-b.worker.Done()
		expect(t, "the stopping agent has removed the network", slices.Contains(b.fake.Take(), "teardown"), false)

		b.start(&stop)
		synctest.Wait()
		expect(t, "the next agent has removed the network", slices.Contains(b.fake.Take(), "teardown"), false)
		expect(t, "reported losses", b.reported("UnsentData"), 0)
	})
}

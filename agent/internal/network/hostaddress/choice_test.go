package hostaddress

import "testing"

func TestWhenAHostThatIsAloneHasMoved(t *testing.T) {
	at := func(ip string, from Origin) Choice { return Choice{IP: ip, From: from} }

	for _, c := range []struct {
		was, now Choice
		isGone   bool
		want     bool
		why      string
	}{
		{at(Loopback, FromInterface), at("10.0.0.5", FromSeed), false, true, "the network came after the agent"},
		{at(Loopback, FromInterface), at("172.17.0.1", FromInterface), false, false, "a bridge leads to no other host"},
		{at("192.168.0.5", fromDefaultRoute), at("10.0.0.5", FromSeed), false, true, "the name server came after the agent"},
		{at("10.0.0.5", fromDefaultRoute), at("10.0.0.5", FromSeed), false, false, "the address was right"},
		{at("10.0.0.5", fromDefaultRoute), at("10.0.0.9", fromDefaultRoute), true, true, "DHCP gave it another address"},
		{at("10.0.0.5", fromDefaultRoute), at("192.168.0.5", fromDefaultRoute), false, false, "only the default route has changed"},
		{at("10.0.0.5", FromInterface), at("10.0.0.9", FromInterface), true, true, "a host without a default route got another address"},
		{at("10.0.0.5", fromDefaultRoute), at("10.0.0.9", FromInterface), true, true, "it got another address and no route"},
		{at("10.0.0.5", fromDefaultRoute), at("172.17.0.1", FromInterface), false, false, "only the default route is gone"},
		{at("10.0.0.5", fromDefaultRoute), at(Loopback, FromInterface), true, false, "the network is gone, and may come back as it was"},
	} {
		if got := c.was.isReplacedBy(c.now, c.isGone); got != c.want {
			t.Errorf("%v, then %v: moved is %v, but %s", c.was, c.now, got, c.why)
		}
	}
}

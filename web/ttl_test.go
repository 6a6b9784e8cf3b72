package web_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/web"
)

func TestConditionalWritesChooseTheTTL(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		url := serve(t, db, web.Options{})
		call(t, "PUT", url+"/kv/k?ttl=1h", "v")
		first, _ := call(t, "GET", url+"/kv/k", "")
		deadline := first.Header.Get("Skiff-Expires")
		if at, err := time.Parse(time.RFC3339, deadline); err != nil || time.Until(at) < 50*time.Minute {
			t.Fatalf("got the deadline %q, want one in an hour", deadline)
		}
		if _, list := call(t, "GET", url+"/kv", ""); !strings.Contains(list, `"expires":"`+deadline) {
			t.Errorf("got the list %s, want the deadline %s", list, deadline)
		}

		const txn = `{"if":"present","key":"k"}` + "\n" + `{"op":"put","key":"k","value":"v"}`
		for _, test := range []struct {
			path    string
			status  int
			expires string
		}{
			{path: "/kv/k", status: http.StatusConflict, expires: deadline},
			{path: "/txn", status: http.StatusConflict, expires: deadline},
			{path: "/kv/k?ttl=keep", status: http.StatusNoContent, expires: deadline},
			{path: "/txn?ttl=keep", status: http.StatusOK, expires: deadline},
			{path: "/kv/k?ttl=never", status: http.StatusBadRequest, expires: deadline},
			{path: "/kv/k?ttl=none", status: http.StatusNoContent},
		} {
			method, headers := "PUT", []string{"If-Match", "*"}
			if strings.HasPrefix(test.path, "/txn") {
				method, headers = "POST", nil
			}
			answer, body := call(t, method, url+test.path, txn, headers...)
			if answer.StatusCode != test.status || test.status == http.StatusConflict && !strings.Contains(body, "ttl=keep") {
				t.Errorf("%s: got %d %s, want %d", test.path, answer.StatusCode, body, test.status)
			}
			if read, _ := call(t, "GET", url+"/kv/k", ""); read.Header.Get("Skiff-Expires") != test.expires {
				t.Errorf("%s: got the deadline %q, want %q", test.path, read.Header.Get("Skiff-Expires"), test.expires)
			}
		}
	})
}

// One transaction changes an expiring session, and adds a permanent key.
func TestTxnKeepsTTLsAndCreatesPermanentKeys(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		url := serve(t, db, web.Options{})
		expires := func(key string) string {
			answer, _ := call(t, "GET", url+"/kv/"+key, "")
			return answer.Header.Get("Skiff-Expires")
		}
		call(t, "PUT", url+"/kv/session?ttl=1h", "guest")
		deadline := expires("session")

		const puts = `{"key":"session","value":"admin"}` + "\n" + `{"key":"audit","value":"x"}` + "\n"
		answer, body := call(t, "POST", url+"/txn?ttl=keep", puts)
		advisesCondition := strings.Contains(body, `\"if\":\"absent\"`) && !strings.Contains(body, "ttl=keep")
		if answer.StatusCode != http.StatusConflict || !advisesCondition {
			t.Errorf("without a condition: got %d %s, want 409, and the advice to add one", answer.StatusCode, body)
		}

		answer, body = call(t, "POST", url+"/txn?ttl=keep", puts+`{"if":"absent","key":"audit"}`)
		if answer.StatusCode != http.StatusOK {
			t.Fatalf("with the condition: got %d %s, want 200", answer.StatusCode, body)
		}
		if session, audit := expires("session"), expires("audit"); session != deadline || audit != "" {
			t.Errorf("got the deadlines %q and %q, want %q and none", session, audit, deadline)
		}
	})
}

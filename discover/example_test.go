package discover_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"

	"github.com/skiffdb/skiff/discover"
)

// consul finds the nodes that are registered as a service with a Consul agent.
func consul(agent, service string) discover.Func {
	return func(ctx context.Context) (nodes []string, err error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, agent+"/v1/catalog/service/"+service, nil)
		if err != nil {
			return nil, err
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()
		var catalog []struct {
			Address, ServiceAddress string
			ServicePort             int
		}
		err = json.NewDecoder(response.Body).Decode(&catalog)
		for _, n := range catalog {
			nodes = append(nodes, net.JoinHostPort(cmp.Or(n.ServiceAddress, n.Address), strconv.Itoa(n.ServicePort)))
		}
		return nodes, err
	}
}

func ExampleFunc() {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, `[{"Node": "db-1", "Address": "10.0.0.1", "ServiceAddress": "", "ServicePort": 9490},
			{"Node": "db-2", "Address": "10.0.0.2", "ServiceAddress": "10.1.0.2", "ServicePort": 9490}]`)
	}))
	defer agent.Close()
	fmt.Println(consul(agent.URL, "skiff").Discover(context.Background()))
	// Output: [10.0.0.1:9490 10.1.0.2:9490] <nil>
}

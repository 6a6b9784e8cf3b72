package monitoring

import (
	"os"
	"regexp"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	yaml "go.yaml.in/yaml/v3"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// The rule in docs/scaling.md drops only the member lists of pods.
func TestRelabelingOfManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/scaling.md")
	require.NoError(t, err)
	var config struct {
		Rules []*relabel.Config `yaml:"metric_relabel_configs"`
	}
	require.NoError(t, yaml.Unmarshal(regexp.MustCompile("(?s)```yaml\n(.*?)```").FindSubmatch(page)[1], &config))
	require.NoError(t, config.Rules[0].Validate(model.UTF8Validation))
	const pod, voter = "/ip4/10.2.0.7/tcp/9490", "/dns/skiff-0.skiff/tcp/9490"
	for series, want := range map[[2]string]bool{
		{"skiff_peer_info", pod}: false, {"skiff_peer_info", voter}: true, {"skiff_state", pod}: true,
	} {
		builder := labels.NewBuilder(labels.FromStrings("__name__", series[0], "node", series[1]))
		if kept := relabel.ProcessBuilder(builder, config.Rules...); kept != want {
			t.Errorf("%s: kept is %v, want %v", series, kept, want)
		}
	}
}

// The rules and the dashboard know a cluster by its job, so the pods need that of the voters.
func TestPodsAreScrapedInTheJobOfTheVoters(t *testing.T) {
	file, err := os.ReadFile("../../deploy/prometheus.yaml")
	require.NoError(t, err)
	var config struct {
		Jobs []struct {
			Name  string            `yaml:"job_name"`
			Rules []*relabel.Config `yaml:"relabel_configs"`
		} `yaml:"scrape_configs"`
	}
	require.NoError(t, yaml.Unmarshal(file, &config))
	voters, pods := config.Jobs[0], config.Jobs[1]
	require.NoError(t, pods.Rules[0].Validate(model.UTF8Validation))
	builder := labels.NewBuilder(labels.FromStrings("job", pods.Name))
	relabel.ProcessBuilder(builder, pods.Rules...)
	if builder.Get("job") != voters.Name {
		t.Errorf("the pods have the job %q, want %q", builder.Get("job"), voters.Name)
	}
}

// Lets several processes of the suite share a queue of specs, and report each result at once.
//
// Ginkgo has no time limit for a single spec, and writes its report only at the end. One process for each spec
// would solve both, but a start costs two seconds of CPU time. scripts/official/drivers/spec_queue.py fills the
// queue, starts the processes, and describes the files.
package conformance

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/ginkgo/v2/reporters"
	"github.com/onsi/ginkgo/v2/types"
)

// takeSpecsFrom makes this process run only the specs that it can take from the queue in a folder.
func takeSpecsFrom(queue string) {
	// The running spec's file in the queue. It is empty while the process passes over a spec.
	taken := ""

	// A node at the top level runs before the framework's own nodes, which create a namespace.
	ginkgo.BeforeEach(func() {
		id := specID(ginkgo.CurrentSpecReport())
		path := filepath.Join(queue, "running", fmt.Sprintf("%s.%d", id, os.Getpid()))
		err := os.Rename(filepath.Join(queue, "waiting", id), path)
		if errors.Is(err, fs.ErrNotExist) {
			ginkgo.Skip("the spec is not in the queue")
		}
		must(err)
		taken = path
	})

	ginkgo.ReportAfterEach(func(report ginkgo.SpecReport) {
		if taken == "" {
			return
		}
		var log strings.Builder
		reporters.NewDefaultReporter(types.ReporterConfig{NoColor: true}, &log).DidRun(report)
		result, err := json.Marshal(map[string]any{
			"state":   report.State.String(),
			"seconds": report.RunTime.Seconds(),
			"message": report.Failure.Message,
			"log":     log.String(),
		})
		must(err)
		must(os.WriteFile(taken, result, 0o644))
		must(os.Rename(taken, filepath.Join(queue, "ended", specID(report))))
		taken = ""
	})
}

func specID(report ginkgo.SpecReport) string {
	name := strings.Join(strings.Fields(report.FullText()), " ")
	return fmt.Sprintf("%x", sha256.Sum256([]byte(name)))
}

func must(err error) {
	if err != nil {
		ginkgo.AbortSuite(err.Error())
	}
}

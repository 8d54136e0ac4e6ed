package restoreops_test

import (
	"bytes"
	"os"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/archives/filetree"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestRestoreKeepsFoldersAndLargeFiles(t *testing.T) {
	dir := t.TempDir()
	os.WriteFile(dir+"/index.html", []byte("hello"), 0o644)
	tree, _ := filetree.Scan(t.Context(), dir, false, nil)
	var blob bytes.Buffer
	packed, _ := tree.Pack(t.Context(), "shop", 0, &blob)
	value, _ := proto.Marshal(packed)
	req := shop("1", dumps, mounts("/src/site"), mounts("/src/uploads"), mounts("/srv/shop"))
	req.Spec.Services[0].Task.Container.Mounts[1].ReadOnly = true
	req.Files = []*warrenv1.FilesDigest{{Path: "./site", Sha256: packed.GetSha256()}}
	req.Spec.Folders = []*warrenv1.FolderSource{
		{Path: "./site", Source: "/src/site", Exists: true}, {Path: "./uploads", Source: "/src/uploads"}, {Path: "/srv/shop", Source: "/srv/shop"},
	}
	c := newCluster(t, "a", "b")
	c.h.Images.WriteFiles(c.ctx(), packed, bytes.NewReader(blob.Bytes()))
	c.h.Stacks.UploadStackValue(c.ctx(), &warrenv1.UploadStackValueRequest{Kind: specs.FilesKind, Name: specs.FilesName("shop", "./site"), Value: value})
	c.deploy(req)
	b := c.backUp()
	contains(t, string(b.content), "node.hostname == a")

	c.setNode("a", down)
	for host, into := range map[string]*cluster{"b": c, "x": newCluster(t, "x", "y")} {
		into.restore(b, from())
		contains(t, into.settle(), "shop_db.1 db:1 "+host+" loaded-old")
		contains(t, into.data, host+":/srv/shop:old", host+":"+into.Store.Snapshot().Folder("shop", "./uploads").GetVolume()+":old")
		if starts := into.deploy(req); len(starts) > 0 {
			t.Errorf("the unchanged files have started %q", starts)
		}
		again := into.backUp()
		contains(t, string(again.content), "node.hostname == "+host)
		if !bytes.Equal(again.blob.Bytes(), blob.Bytes()) {
			t.Error("the nodes lack the files")
		}
	}
}

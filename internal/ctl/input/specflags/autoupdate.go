package specflags

import warrenv1 "github.com/cuemby/warren/proto/warren/v1"

// applyAutoUpdate also removes the other settings if there are no more automatic updates.
func applyAutoUpdate(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	if err := f.write(spec, c); err != nil {
		return err
	}
	if u := spec.GetAutoUpdate(); u.GetLevel() <= warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_NEVER && u != nil {
		u.Window, u.MinAge, u.PinnedImage = "", nil, ""
	}
	return nil
}

// AutoUpdate returns which newer images are installed automatically, as the value of --auto-update.
func AutoUpdate(u *warrenv1.AutoUpdate) string {
	return wordOr(u.GetLevel().String(), "AUTO_UPDATE_LEVEL_", "never")
}

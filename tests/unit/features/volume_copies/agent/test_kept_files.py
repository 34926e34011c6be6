"""The files that backups leave out, when a restore replaces their folder."""

from orchestra_agent.features.volume_copies.copier.kept_files import carry_over, excluded_in


def tree(top, *files):
    for name in files:
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(top.name)
    return top


def test_excluded_files_stay_and_replace_nothing(tmp_path):
    old = tree(tmp_path / "old", "2025/a", "x/2025/a", "later/b.tmp", "later/c", "both.tmp")
    (old / "later").chmod(0o750)
    new = tree(tmp_path / "new", "both.tmp")
    assert carry_over(old, new, excluded_in(old, ["/2025", "*.tmp", "../invalid"])) == ""
    found = {str(each.relative_to(new)): each.read_text() for each in new.rglob("*") if each.is_file()}
    assert found == {"2025/a": "old", "later/b.tmp": "old", "both.tmp": "new"}
    assert (new / "later").stat().st_mode & 0o777 == 0o750


def test_a_link_in_the_backup_is_not_followed(tmp_path):
    old = tree(tmp_path / "old", "a/b/c.tmp")
    new = tree(tmp_path / "new", "file")
    outside = tree(tmp_path / "outside", "file")
    (new / "a").symlink_to(outside)
    assert "./a/b/c.tmp" in carry_over(old, new, excluded_in(old, ["*.tmp"]))
    assert (old / "a/b/c.tmp").exists()
    assert [each.name for each in outside.iterdir()] == ["file"]

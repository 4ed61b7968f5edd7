# sh -c SCRIPT sh PART NAME: one part of the test of a share, which runs as an ordinary user in the directory for tests.
# The watcher and the writer run at the same time on different clients, and meet in the subdirectory NAME. The last line
# of standard error says what is wrong. The exit code is 3 for a failed test, and 4 if the server grants no lock yet.
fail() {
  echo "$1" >&2
  exit 3
}

# shows SECONDS FILE TEXT succeeds if the file has that text in time.
shows() {
  for _ in $(seq $(($1 * 5))); do
    [ "$(cat "$2" 2>/dev/null)" != "$3" ] || return 0
    sleep 0.2
  done
  return 1
}

unwritable="a user cannot write to its own directory, as when the export is read-only or has all_squash"
umask 022

case $1 in
watcher)
  mkdir -p "$2" && cd -P "$2" || fail "$unwritable"
  timeout 15 touch lock # During its grace period, an NFS 4 server makes even this wait.
  [ $? != 124 ] || exit 4
  echo old >edited && echo old >renamed || fail "$unwritable"
  exec 9<>lock
  flock -w 2 -E 4 9 || { [ $? != 4 ] || exit 4; fail "files cannot be locked"; }
  cat edited renamed >/dev/null # This client now has them in its cache.
  echo yes >ready
  shows 40 finished yes || fail "what one server writes does not reach the other"
  owner=$(stat -c %u:%g finished)
  [ "$owner" = "$(id -u):$(id -g)" ] || fail "a file of user $(id -u) shows as belonging to $owner"
  shows 2 edited 'edited in place' || fail "an edited file keeps its old content on other servers"
  shows 2 renamed new || fail "a file that was replaced by renaming keeps its old content on other servers"
  ;;
writer)
  shows 30 "$2/ready" yes && cd -P "$2" || fail "what one server writes does not reach the other"
  echo 'edited in place' >edited && echo new >draft || fail "$unwritable"
  mv draft renamed || fail "a user cannot rename a file"
  ! flock -n 9 9<>lock || fail "two servers can hold the same lock at once"
  echo yes >finished || fail "$unwritable"
  ;;
cleaner)
  rm -rf "$2"
  ;;
esac

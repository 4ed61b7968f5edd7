#!/bin/sh
# Made by iwx-mail(8): says in a line of each message which user's program has sent it by SMTP, as sendmail(1) does.
# Postfix asks, see its SMTPD_POLICY_README. An empty line ends the question. The shell reads byte by byte, so it gets
# only the lines that it needs.
grep --line-buffered -aE '^((client|server)_(address|port)=|$)' | while read -r line; do
  value=${line#*=}
  case $line in
  client_address=*) client=$value user= ;;
  client_port=*) from=$value ;;
  server_address=*) server=$value ;;
  server_port=*) to=$value ;;
  '')
    case $client in
    127.* | ::1 | "$server") # a program on this server
      user=$(awk -v from="$(printf ':%04X' "$from")" -v to="$(printf ':%04X' "$to")" \
        '$2 ~ from "$" && $3 ~ to "$" && $8 >= 1000 { print $8; exit }' /proc/net/tcp /proc/net/tcp6) ;;
    esac
    if [ "$user" ]; then
      echo "action=PREPEND Received: by localhost (SMTP, from userid $user); $(date -R)"
    else
      echo action=DUNNO
    fi
    echo ;;
  esac
done

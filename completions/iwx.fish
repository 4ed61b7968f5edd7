# Completion for fish 3.1 and later. The tool itself knows what can stand at the cursor:
# lib/cli/completion.go describes the answer to "TOOL __complete WORD...".

# Sets __iwx_values to what can stand at the cursor. Fails where that is a file: fish then
# offers files.
function __iwx_complete
    set -g __iwx_values
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l tool (string replace -r '^~' $HOME -- $words[1])
    set -l answer ($tool __complete $words[2..-1] "$current" 2>/dev/null)
    set -l header (string split ' ' -- $answer[1]) # kind, start, label
    set -q header[2]; or return 0
    set -l start (string sub -l $header[2] -- "$current")
    set -l rest (string sub -s (math $header[2] + 1) -- "$current")
    switch $header[1]
        case values
            # fish would also look for the word in the descriptions.
            set -l pattern '^[^\t]*'(string escape --style=regex -- "$rest")
            set __iwx_values "$start"(string match -eri -- $pattern $answer[2..-1])
        case file
            return 1
        case dir
            set __iwx_values "$start"(__fish_complete_directories "$rest")
        case user
            set __iwx_values "$start"(__fish_complete_users)
        case group
            set __iwx_values "$start"(__fish_complete_groups)
        case command # is completed as if it stood alone
            set -l command (string escape -- $words[(math $header[2] + 1)..-1])
            set __iwx_values (complete --do-complete=(string join ' ' -- $command (commandline -ct)))
    end
    return 0
end

for tool in iwx-account iwx-backup iwx-cluster-setup iwx-database iwx-dns iwx-lb iwx-mail iwx-metrics iwx-node iwx-queue iwx-queued iwx-site iwx-standby
    complete -c $tool -e
    complete -c $tool -n __iwx_complete -f -a '$__iwx_values'
end

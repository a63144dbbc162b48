# Completes the commands and flags of tribune in fish.
function __tribune_suggest
    set -l words (commandline -opc)
    set -l last (commandline -ct)
    $words[1] completion -suggest -- $words[2..] "$last" 2> /dev/null
end
complete -c tribune -f -n 'count (__tribune_suggest) > /dev/null' -a '(__tribune_suggest)'

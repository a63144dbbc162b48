# Completes the commands, flags, keys, services and nodes of tribune in fish.
function __tribune_suggest
    set -l words (commandline -opc)
    set -l last (commandline -ct | string unescape)
    $words[1] completion -suggest -- $words[2..] "$last" 2> /dev/null
end
complete -c tribune -f -n 'set -g __tribune_found (__tribune_suggest); set -q __tribune_found[1]' -a '$__tribune_found'

# Makes a failing program smaller.
module RandomHandlers
  module Shrinker
    module_function

    # Removes actions for as long as the block says that the program still fails.
    def shrink(program, &fails)
      while (smaller = without_one_action(program).find(&fails))
        program = smaller
      end
      program
    end

    def without_one_action(parent)
      actions = parent.fetch('actions', [])
      actions.each_with_index.flat_map do |action, position|
        replacements = [[], *without_one_action(action).map { |smaller| [smaller] }]
        replacements.map do |replacement|
          rest = actions.take(position) + replacement + actions.drop(position + 1)
          parent.merge('actions' => rest)
        end
      end
    end
  end
end

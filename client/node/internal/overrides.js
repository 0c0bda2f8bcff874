'use strict';
// Replaces members of one object for a while. Each function returns the function that undoes it.

/**
 * @param {object} object
 * @param {string} name
 * @param {PropertyDescriptor | undefined} own nothing if the object had inherited this member
 */
function putBack(object, name, own) {
  if (own) Object.defineProperty(object, name, own);
  else Reflect.deleteProperty(object, name);
}

/**
 * Lets members keep these values. What is assigned meanwhile counts afterwards.
 * @param {object} object
 * @param {Record<string, unknown>} values
 */
function pin(object, values) {
  const undoings = Object.entries(values).map(([name, value]) => {
    const own = Object.getOwnPropertyDescriptor(object, name);
    /** @type {{ value: unknown } | undefined} */
    let assigned;
    Object.defineProperty(object, name, {
      get: () => value,
      set(next) {
        assigned = { value: next };
      },
      configurable: true,
    });
    return () => {
      putBack(object, name, own);
      if (assigned) Reflect.set(object, name, assigned.value);
    };
  });
  return () => undoings.splice(0).forEach((undo) => undo());
}

/**
 * Sends the calls of a method to a function. If somebody has wrapped the method again meanwhile,
 * their wrapper stays, and ours only passes each call on.
 * @param {any} object
 * @param {string} name
 * @param {(proceed: () => unknown, ...args: any[]) => unknown} handle
 */
function intercept(object, name, handle) {
  const own = Object.getOwnPropertyDescriptor(object, name);
  const original = object[name];
  let isActive = true;
  const wrapper = (/** @type {unknown[]} */ ...args) => {
    const proceed = () => original.apply(object, args);
    return isActive ? handle(proceed, ...args) : proceed();
  };
  object[name] = wrapper;
  return () => {
    isActive = false;
    if (object[name] === wrapper) putBack(object, name, own);
  };
}

module.exports = { intercept, pin };
